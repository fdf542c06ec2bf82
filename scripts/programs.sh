#!/usr/bin/env bash
# Writes a tar file with the programs that the end-to-end tests run in pods (redis, nginx and
# PostgreSQL) and the libraries that they need, from Debian's packages. It installs nothing, so no
# server starts on this machine.
#
# usage: scripts/programs.sh FILE.tar.gz [PACKAGE], where a package replaces these programs
set -euo pipefail

file=$(realpath -m "$1")
packages=(redis-server nginx postgresql tzdata)
[[ -n ${2-} ]] && packages=("$2")
# Not needed: PostgreSQL can compile queries with LLVM, and Debian's scripts around it are in Perl.
without='llvm|z3|perl'

if ! command -v apt-get >/dev/null; then
	echo "no apt-get, which downloads ${packages[*]}" >&2
	exit 1
fi
mkdir -p "$(dirname "$file")"
dir=$(mktemp -d)
trap 'rm -rf "$dir" "$file.new"' EXIT
mkdir "$dir/packages" "$dir/root" "$dir/state" "$dir/cache"
cd "$dir/packages"
# With its own state, apt-get needs no lock that another one may hold, and works as if nothing were
# installed here: the tar file needs all the libraries.
apt=(apt-get -qq -o Dir::State="$dir/state" -o Dir::State::status=/dev/null -o Dir::Cache="$dir/cache"
	-o APT::Sandbox::User=root -o APT::Update::Error-Mode=any -o Acquire::Retries=5)
"${apt[@]}" update
"${apt[@]}" install --simulate --no-install-recommends "${packages[@]}" |
	awk '$1 == "Inst" { print $2 }' | grep -E '^(z?lib|nginx|redis|postgresql|prometheus|tzdata)' | grep -vE "$without" |
	xargs "${apt[@]}" download
for package in *.deb; do
	dpkg -x "$package" "$dir/root"
done
# Since Debian 13 and Ubuntu 24.04, the dynamic loader is below /usr, and another package links to it from the path in the programs.
for loader in "$dir"/root/usr/lib{,64}/ld-linux*; do
	path=${loader#"$dir/root/usr"}
	if [[ -L $loader || -e $loader ]] && [[ ! -L $dir/root$path && ! -e $dir/root$path ]]; then
		mkdir -p "$dir/root${path%/*}"
		ln -s "/usr$path" "$dir/root$path"
	fi
done
tar -C "$dir/root" --exclude=./usr/share/{doc,locale,man,zoneinfo/posix,zoneinfo/right} --exclude=gconv --exclude=bitcode \
	-cf - . | gzip -1 >"$file.new"
mv "$file.new" "$file"
