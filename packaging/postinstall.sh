#!/bin/sh
# dpkg passes "configure" and the previous version, rpm the number of installed versions.
set -e
[ -e /var/lib/shoal ] || install -d -m 700 -o shoal -g shoal /var/lib/shoal
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload || true
	# A node is ready only when its cluster has a majority, so the upgrade does not wait for that.
	systemctl --no-block try-restart shoal.service || true
fi
# The removal has stopped the units, and left them enabled.
if [ -e /run/shoal.reinstalled ]; then
	rm /run/shoal.reinstalled
	for unit in shoal.socket shoal.service; do
		if systemctl --quiet is-enabled $unit 2>/dev/null; then
			systemctl --no-block start $unit || true
		fi
	done
fi
# A first installation starts nothing: the broker would take port 1883 as soon as the one that it
# replaces stops, and begin its data as a single broker.
if [ "$1" = 1 ] || { [ "$1" = configure ] && [ -z "$2" ]; }; then
	echo 'Shoal is installed, and not started. Edit /etc/shoal/shoal.yml, and then run:'
	echo '    sudo systemctl enable --now shoal'
	echo 'The next steps are in /usr/share/doc/shoal/docs/server.md.'
fi
