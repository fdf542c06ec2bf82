#!/usr/bin/env bash
# Runs a command with the environment in which Go and cgo build for another architecture.
# It unpacks Debian's libseccomp for that architecture into DIR, once. With its own apt
# state it installs nothing, and dpkg needs no foreign architecture.
#
# usage: scripts/cross.sh amd64|arm64 DIR COMMAND…
set -euo pipefail
arch=$1 dir=$(realpath -m "$2")
case $arch in
amd64) triplet=x86_64-linux-gnu ;;
arm64) triplet=aarch64-linux-gnu ;;
*)
	echo "ARCH=$arch: must be amd64 or arm64" >&2
	exit 2
	;;
esac

if [[ ! -d $dir ]] && ! grep -qsx ID=debian /etc/os-release; then
	# Ubuntu's mirrors have only one of the two architectures each, so take the package of Debian 12.
	# mmdebstrap 1.4 refuses this mode to root because of the packages' scripts, but extracting runs no script.
	rm -rf "$dir.new"
	mkdir -p "$(dirname "$dir")"
	mmdebstrap --quiet --mode=chrootless --variant=extract --skip=check/qemu,check/chrootless --architectures="$arch" \
		--include=libseccomp-dev --aptopt='Acquire::Retries "5"' bookworm "$dir.new"
	mv "$dir.new" "$dir"
elif [[ ! -d $dir ]]; then
	work=$(mktemp -d)
	mkdir -p "$work"/{state,cache} "$(dirname "$dir")"
	apt=(apt-get -qq -o Dir::State="$work/state" -o Dir::State::status=/dev/null -o Dir::Cache="$work/cache"
		-o APT::Architecture="$arch" -o APT::Architectures="$arch"
		-o APT::Sandbox::User=root -o APT::Update::Error-Mode=any -o Acquire::Retries=5)
	"${apt[@]}" update
	(cd "$work" && "${apt[@]}" download libseccomp-dev)
	dpkg -x "$work"/*.deb "$dir.new"
	mv "$dir.new" "$dir"
	rm -rf "$work"
fi
lib=$dir/usr/lib/$triplet
export GOARCH=$arch CC=$triplet-gcc CGO_CPPFLAGS=-I$dir/usr/include CGO_LDFLAGS="-O2 -g -L$lib"
export PKG_CONFIG_LIBDIR=$lib/pkgconfig PKG_CONFIG_SYSTEM_LIBRARY_PATH=/usr/lib/$triplet
exec "${@:3}"
