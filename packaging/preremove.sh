#!/bin/sh
# Unless this is an upgrade, dpkg passes "remove" and rpm 0.
set -e
if [ -d /run/systemd/system ] && { [ "$1" = remove ] || [ "$1" = 0 ]; }; then
	# The optional socket would otherwise keep the port.
	systemctl stop shoal.socket 2>/dev/null || true
	systemctl stop shoal.service || true
fi
