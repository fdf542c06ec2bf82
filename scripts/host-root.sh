#!/usr/bin/env bash
# Writes the root file system of the hosts in e2e/systemd as a tar file: a minimal Debian 12
# with systemd, apt, needrestart, and the programs with which the tests look at a host.
#
# usage: scripts/host-root.sh FILE.tar [MORE,PACKAGES]
set -euo pipefail

file=$(realpath -m "${1:?usage: scripts/host-root.sh FILE.tar [MORE,PACKAGES]}")
mkdir -p "$(dirname "$file")"
trap 'rm -f "$file.new"' EXIT
mmdebstrap --variant=apt --mode=root --format=tar --quiet --include="systemd,e2fsprogs,iproute2,nftables,needrestart${2:+,$2}" \
	--aptopt='Acquire::Languages "none"' --aptopt='Acquire::Retries "5"' --dpkgopt=force-unsafe-io \
	--dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/locale/*' --dpkgopt='path-exclude=/usr/share/info/*' \
	bookworm "$file.new"
mv "$file.new" "$file"
