# shellcheck shell=sh
case $1 in
remove)
	! live || systemctl daemon-reload
	;;
purge)
	purge /usr/lib/wherry/noded # see prerm
	rm -f /usr/lib/wherry/noded
	rmdir /usr/lib/wherry 2>/dev/null || true
	;;
esac
