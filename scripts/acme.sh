#!/usr/bin/env bash
# Puts the servers that `make suite NAME=acme` runs into a directory: pebble, in the version of go.mod, and Debian's Knot with
# the libraries that this machine lacks. It installs nothing, so no server starts on this machine.
#
# usage: scripts/acme.sh DIRECTORY
set -euo pipefail
out=$(realpath -m "${1:?usage: scripts/acme.sh DIRECTORY}")
cd "$(dirname "$0")/.."

mkdir -p "$out"
CGO_ENABLED=0 go build -o "$out/" github.com/letsencrypt/pebble/v2/cmd/pebble
[[ -e $out/knotd ]] && exit 0

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
mkdir "$dir/packages" "$dir/state" "$dir/cache"
cd "$dir/packages"
apt=(apt-get -qq -o Dir::State="$dir/state" -o Dir::State::status=/var/lib/dpkg/status -o Dir::Cache="$dir/cache"
	-o APT::Sandbox::User=root -o APT::Update::Error-Mode=any -o Acquire::Retries=5)
"${apt[@]}" update
"${apt[@]}" install --simulate --no-install-recommends knot | awk '$1 == "Inst" && $2 ~ /^lib/ { print $2 }' |
	xargs "${apt[@]}" download knot
for package in *.deb; do
	dpkg -x "$package" "$dir/root"
done
mkdir -p "$out/lib"
find "$dir/root" -name '*.so.*' -exec cp -a -t "$out/lib" {} +
cp "$dir/root/usr/sbin/knotd" "$out/"
