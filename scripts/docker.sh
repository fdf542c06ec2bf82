#!/usr/bin/env bash
# Unpacks Debian's Docker engine and conda-forge's docker-compose for the suites and the benchmark. It installs and starts nothing.
#
# usage: scripts/docker.sh DIRECTORY [dockerd]    with dockerd, only the engine
set -euo pipefail
out=$(realpath -m "${1:?usage: scripts/docker.sh DIRECTORY}")
compose_version=5.5.1
wanted=${2:-docker-compose}
[[ ! -e $out/compose-version && ! -e $out/usr/sbin/$wanted ]] || exit 0

if [[ $wanted == docker-compose ]] && ! command -v micromamba >/dev/null; then
	echo "install micromamba first: it downloads docker-compose, of which Debian 12 has only version 1" >&2
	exit 1
fi
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
mkdir -p "$out" "$dir/state" "$dir/cache"
cd "$dir"
apt=(apt-get -qq -o Dir::State="$dir/state" -o Dir::State::status=/dev/null -o Dir::Cache="$dir/cache"
	-o APT::Sandbox::User=root -o APT::Update::Error-Mode=any -o Acquire::Retries=5)
"${apt[@]}" update
"${apt[@]}" download docker.io containerd runc tini
for package in *.deb; do
	dpkg -x "$package" "$out"
done
[[ $wanted == docker-compose ]] || exit 0
micromamba create --quiet --yes --prefix "$dir/compose" --channel conda-forge docker-compose=$compose_version
install "$dir/compose/bin/docker-compose" "$out/usr/bin/"
echo $compose_version >"$out/compose-version" # this build calls itself dev
