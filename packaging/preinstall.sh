#!/bin/sh
# The user comes before the files, some of which belong to its group.
set -e
getent group shoal >/dev/null || groupadd --system shoal
getent passwd shoal >/dev/null || useradd --system --gid shoal --home-dir /var/lib/shoal \
	--no-create-home --shell /usr/sbin/nologin --comment 'Shoal MQTT broker' shoal
# After a removal without a purge, dpkg passes "install" and the earlier version. postinstall.sh
# cannot tell that from an upgrade, so it looks for this file.
if [ "$1" = install ] && [ -n "$2" ] && [ -d /run/systemd/system ]; then
	touch /run/shoal.reinstalled
fi
