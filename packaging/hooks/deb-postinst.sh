# shellcheck shell=sh
rm -f /usr/lib/wherry/noded # see prerm
rmdir /usr/lib/wherry 2>/dev/null || true
[ "$1" != configure ] || activate
