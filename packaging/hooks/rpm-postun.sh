# shellcheck shell=sh
if [ "$1" = 0 ] && live; then
	systemctl daemon-reload
fi
