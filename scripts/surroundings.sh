#!/usr/bin/env bash
# Unpacks the programs of Debian 13 that e2e/surroundings runs beside Wherry. It installs and starts nothing.
#
# usage: scripts/surroundings.sh DIRECTORY
set -euo pipefail
out=$(realpath -m "${1:?usage: scripts/surroundings.sh DIRECTORY}")
[[ ! -e $out ]] || exit 0

mkdir -p "$(dirname "$out")"
trap 'rm -rf "$out.new"' EXIT
mmdebstrap --variant=extract --mode=root --format=directory --quiet --aptopt='Acquire::Languages "none"' --aptopt='Acquire::Retries "5"' \
	--include=firewalld,dbus-daemon,systemd-resolved,wireguard-go,wireguard-tools trixie "$out.new"
chroot "$out.new" systemd-sysusers 2>/dev/null
# Otherwise each host would compile the modules.
chroot "$out.new" firewall-cmd --help >/dev/null
chroot "$out.new" python3 -c 'import firewall.server.server'
mv "$out.new" "$out"
