# shellcheck shell=sh
# The argument is the number of versions that stay. rpm has no separate purge.
if [ "$1" = 0 ]; then
	deactivate /usr/bin/noded
	purge /usr/bin/noded
fi
