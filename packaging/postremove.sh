#!/bin/sh
# The data and its user stay, also after a purge: they may be the only copy of acknowledged messages.
set -e
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
fi
if [ "$1" = purge ] && [ -d /var/lib/shoal ]; then
	echo 'The sessions and messages of Shoal are still in /var/lib/shoal.'
fi
