#!/usr/bin/env bash
# Installs and removes programs, systemd units and shell completion. `make
# install` and `make uninstall` call it.
#
# usage: BIN=DIR PREFIX=DIR DESTDIR=DIR scripts/install.sh install
#        PREFIX=DIR DESTDIR=DIR PURGE=1|all scripts/install.sh uninstall
set -euo pipefail
cd "$(dirname "$0")/.."

: "${PREFIX:=/usr/local}" "${DESTDIR:=}" "${PURGE:=}"
programs=(controld noded ingressd wherry podshim podrun)
daemons=(controld.service noded.service)
units=(packaging/systemd/*)

# systemd searches these directories. For any other prefix, use /etc/systemd/system.
case $PREFIX in
/usr | /usr/local) unit_dir=$PREFIX/lib/systemd/system ;;
*) unit_dir=/etc/systemd/system ;;
esac
declare -A completion=(
	[bash]=$PREFIX/share/bash-completion/completions/wherry
	[zsh]=$PREFIX/share/zsh/site-functions/_wherry
	[fish]=$PREFIX/share/fish/vendor_completions.d/wherry.fish
)

# live succeeds if the target is the running system, not a staging directory.
live() { [[ -z $DESTDIR && -d /run/systemd/system ]]; }

# put MODE FILE atomically writes standard input to a file of the target.
put() {
	install -d "$(dirname "$DESTDIR$2")"
	cat >"$DESTDIR$2.new"
	chmod "$1" "$DESTDIR$2.new"
	mv "$DESTDIR$2.new" "$DESTDIR$2"
}

install_all() {
	local p shell unit
	for p in "${programs[@]}"; do
		if [[ ! -x $BIN/$p ]]; then
			echo "$BIN/$p is missing: run \`make\` first" >&2
			exit 1
		fi
	done
	for p in "${programs[@]}"; do
		put 755 "$PREFIX/bin/$p" <"$BIN/$p"
	done
	for unit in "${units[@]}"; do
		sed "s,/usr/local/bin/,$PREFIX/bin/,g" "$unit" | put 644 "$unit_dir/$(basename "$unit")"
	done
	for shell in "${!completion[@]}"; do
		"$BIN/wherry" completion "$shell" | put 644 "${completion[$shell]}"
	done
	if live; then
		systemctl daemon-reload
		for unit in "${daemons[@]}"; do
			if systemctl --quiet is-active "$unit"; then
				echo "$unit still runs the former version: systemctl restart $unit"
			fi
		done
	fi
	echo "installed in $DESTDIR$PREFIX; next: controld init, controld join or noded join"
}

# claims_in DIR lists the data of claims below a directory.
claims_in() { [[ ! -d $1 ]] || find "$1/" -type f \( -path '*/volumes/*/image' -o -path '*/trash/*/image' \) -not -path '*/noded/images/*'; }

uninstall_all() {
	local unit dir flags=()
	case $PURGE in
	'' | 0) PURGE= ;;
	1) flags=(--data) ;;
	all) flags=(--data --volumes) ;;
	*)
		echo "PURGE=$PURGE: must be 1, or all to remove the data of claims too" >&2
		exit 2
		;;
	esac
	if [[ $PURGE == 1 && -n $(claims_in "$DESTDIR/var/lib/wherry") ]]; then
		echo "/var/lib/wherry has the data of claims, so nothing was changed: back them up (wherry volume backup)," \
			"then \`make uninstall PURGE=all\` removes them for good" >&2
		exit 1
	fi
	if [[ -z $DESTDIR ]]; then
		if ((EUID != 0)); then
			echo "make uninstall stops daemons and removes mounts and links: run it as root" >&2
			exit 1
		fi
		if live; then
			for unit in "${daemons[@]}"; do
				[[ ! -e $unit_dir/$unit ]] || systemctl disable --quiet --now "$unit"
			done
		fi
		# This fails if a noded that systemd did not start is still running.
		[[ ! -x $PREFIX/bin/noded ]] || "$PREFIX/bin/noded" clean "${flags[@]}" | sed -n '/data of/{/^kept \//!p}'
		! live || systemctl stop wherry.slice
	fi
	rm -f "${programs[@]/#/$DESTDIR$PREFIX/bin/}" "${completion[@]/#/$DESTDIR}"
	for unit in "${units[@]}"; do
		rm -f "$DESTDIR$unit_dir/$(basename "$unit")"
	done
	! live || systemctl daemon-reload
	if [[ -n $DESTDIR ]]; then
		return
	elif [[ -n $PURGE ]]; then
		for dir in /var/lib/wherry /etc/wherry /var/log/pods; do
			[[ -d $dir ]] || continue
			claims_in "$dir" | sed 's/^/removing the data of a claim for good: /'
			find "$dir" -mindepth 1 -delete
			rmdir "$dir" 2>/dev/null || true # it may be a mount point
		done
	else
		echo "kept the data: /var/lib/wherry /etc/wherry /var/log/pods; \`make uninstall PURGE=1\` removes them too"
	fi
}

case ${1:-} in
install | uninstall) "$1_all" ;;
*)
	sed -n 's/^# usage: /usage: /p' "$0" >&2
	exit 2
	;;
esac
