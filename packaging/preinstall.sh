#!/bin/sh
# The user comes before the files, some of which belong to its group.
set -e
getent group shoal >/dev/null || groupadd --system shoal
getent passwd shoal >/dev/null || useradd --system --gid shoal --home-dir /var/lib/shoal \
	--no-create-home --shell /usr/sbin/nologin --comment 'Shoal MQTT broker' shoal
