#!/usr/bin/env bash
# Installs and removes Wherry without a package manager. The .tar.gz has this script beside
# the files; `make install` and `make uninstall` call it too.
#
# usage: [PREFIX=/usr/local] [DESTDIR=DIR] install.sh install
# usage: [PREFIX=/usr/local] [DESTDIR=DIR] [PURGE=1|all] install.sh uninstall
set -euo pipefail
here=$(dirname "$(realpath "$0")")
# shellcheck source=packaging/host.sh
. "$here/host.sh"

: "${PREFIX:=/usr/local}" "${DESTDIR:=}" "${PURGE:=}" "${TREE:=$here}"
# The installed files, and the directories that were created for them, one path a line.
list=$DESTDIR$PREFIX/share/wherry/files

fail() {
	echo "$*" >&2
	exit 1
}

# place PATH prints where a file of the package goes. systemd searches /usr and /usr/local,
# and NetworkManager only /usr; both search /etc.
place() {
	case $PREFIX:$1 in
	/usr:* | *:/etc/*) echo "$1" ;;
	/usr/local:/usr/lib/systemd/*) echo "$PREFIX${1#/usr}" ;;
	*:/usr/lib/systemd/* | *:/usr/lib/NetworkManager/*) echo "/etc${1#/usr/lib}" ;;
	*) echo "$PREFIX${1#/usr}" ;;
	esac
}

# packaged succeeds if a package has installed Wherry too. Then the daemons belong to the package.
packaged() { [[ $PREFIX != /usr && -e $DESTDIR/usr/bin/noded ]]; }

# missing PATH prints the directories above a path that do not exist, each with a slash at its end.
missing() {
	local dir=${1%/*}
	while [[ -n $dir && ! -d $DESTDIR$dir ]]; do
		echo "$dir/"
		dir=${dir%/*}
	done
}

install_all() {
	local file to created
	[[ -f $TREE/usr/bin/noded ]] || fail "$TREE/usr/bin/noded is missing: run \`make install\`, or the install.sh of the .tar.gz"
	! packaged || fail "/usr/bin/noded exists, and a copy in $PREFIX would hide it: upgrade the package instead, or remove it first"
	[[ $PREFIX == /* ]] || fail "PREFIX=$PREFIX: must be an absolute path"
	created=$(missing "${list#"$DESTDIR"}")
	install -d "$(dirname "$list")"
	[[ -z $created ]] || echo "$created" >>"$list"
	while read -r file; do
		to=$(place "/$file")
		{ missing "$to" && echo "$to"; } >>"$list"
		# Rename, so that a running program is replaced and a pod always finds podrun.
		install -D -m "$(stat -c %a "$TREE/$file")" "$TREE/$file" "$DESTDIR$to.new"
		[[ $to != *.service ]] || sed -i -E "s,(=-?)/usr/bin/,\1$PREFIX/bin/," "$DESTDIR$to.new"
		mv "$DESTDIR$to.new" "$DESTDIR$to"
	done < <(cd "$TREE" && find usr etc -type f)
	sort -u -o "$list" "$list"
	[[ -n $DESTDIR ]] || activate
	echo "installed in $DESTDIR$PREFIX; on a new machine, next: wherry cluster create, or wherry cluster join"
}

# remove_files removes the installed files, except those that a package has installed too.
remove_files() {
	local path paths
	[[ -e $list ]] || return 0
	paths=$(LC_ALL=C sort -r "$list") # a directory follows its contents
	rm "$list"
	while read -r path; do
		if [[ $path == */ ]]; then
			rmdir "$DESTDIR$path" 2>/dev/null || true # other programs may have files there now
		elif [[ $path != /etc/needrestart/* ]] || ! packaged; then
			rm -f "$DESTDIR$path"
		fi
	done <<<"$paths"
}

# claims_in DIR lists the data of claims below a directory.
claims_in() {
	[[ ! -d $1 ]] || find "$1/" -type f \( -path '*/volumes/*/image' -o -path '*/trash/*/image' -o -path '*/snapshots/*/image' \) \
		-not -path '*/noded/images/*'
}

uninstall_all() {
	local unit dir flags=()
	case $PURGE in
	'' | 0) PURGE= ;;
	1) flags=(--data) ;;
	all) flags=(--data --volumes) ;;
	*) fail "PURGE=$PURGE: must be 1, or all to remove the data of claims too" ;;
	esac
	if [[ $PURGE == 1 && -n $(claims_in "$DESTDIR/var/lib/wherry") ]]; then
		fail "/var/lib/wherry has the data of claims, so nothing was changed: back them up (wherry volume export)," \
			"then \`make uninstall PURGE=all\` removes them for good"
	fi
	if [[ -n $DESTDIR ]]; then
		remove_files
		return
	fi
	((EUID == 0)) || fail "uninstall stops daemons and removes mounts and links: run it as root"
	if [[ ! -e $list && -e $PREFIX/bin/noded ]]; then
		fail "$list is missing: if a package has installed $PREFIX/bin/noded, remove the package; otherwise install again first"
	fi
	if packaged; then
		[[ -z $PURGE ]] || fail "PURGE=$PURGE: the data belong to the installed package, so nothing was changed"
		remove_files
		for unit in $daemons; do
			[[ ! -L /etc/systemd/system/multi-user.target.wants/$unit ]] || systemctl --quiet reenable "$unit"
		done
		activate
		echo "removed the copy in $PREFIX; the daemons are now those of the package"
		return
	fi
	deactivate "$PREFIX/bin/noded"
	if [[ -n $PURGE && -x $PREFIX/bin/noded ]]; then
		"$PREFIX/bin/noded" clean "${flags[@]}" | sed -n '/data of/{/^kept \//!p}'
	fi
	remove_files
	! live || systemctl daemon-reload
	if [[ -z $PURGE ]]; then
		echo "kept the data: /var/lib/wherry /etc/wherry /var/log/pods; PURGE=1 removes them too"
		return
	fi
	close_ports /etc/wherry/firewalld-ports
	for dir in /var/lib/wherry /etc/wherry /var/log/pods; do
		[[ -d $dir ]] || continue
		claims_in "$dir" | sed 's/^/removing the data of a claim for good: /'
		find "$dir" -mindepth 1 -delete
		rmdir "$dir" 2>/dev/null || true # it may be a mount point
	done
}

case ${1:-} in
install | uninstall) "$1_all" ;;
*)
	sed -n 's/^# usage: /usage: /p' "$0" >&2
	exit 2
	;;
esac
