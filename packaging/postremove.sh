#!/bin/sh
# The data and its user stay, also after a purge: they may be the only copy of acknowledged messages.
set -e
# The units stay enabled as long as the configuration stays, which is until dpkg passes "purge" or
# rpm 0. The service's file is gone by now, so "systemctl disable" would fail.
if [ "$1" = purge ] || [ "$1" = 0 ]; then
	rm -f /etc/systemd/system/*.wants/shoal.service /etc/systemd/system/*.wants/shoal.socket
fi
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi
if [ "$1" = purge ] && [ -d /var/lib/shoal ]; then
	echo 'The sessions and messages of Shoal are still in /var/lib/shoal.'
fi
