#!/usr/bin/env bash
# Prints the version of the sources, their commit, or the commit's time in seconds since 1970.
# The version is the git tag (v0.2.0), or the last tag with the number of commits since
# then (v0.2.0-7-g1a2b3c4d5e6f). Before the first tag, that tag is v0.0.0.
#
# usage: scripts/version.sh [version|commit|time]
# shellcheck disable=SC2016
set -euo pipefail
cd "$(dirname "$0")/.."

# `git archive` fills these in: see .gitattributes.
version='$Format:%(describe:tags,match=v[0-9]*,abbrev=12)$'
commit='$Format:%H$'
time='$Format:%ct$'

if [[ $commit != '$'* ]]; then
	[[ $version == v* ]] || version=v0.0.0-0-g${commit:0:12}
elif [[ -e .git ]] && commit=$(git rev-parse HEAD); then
	time=$(git show --no-patch --no-show-signature --format=%ct)
	version=$(git describe --tags --match 'v[0-9]*' --abbrev=12 --dirty 2>/dev/null) ||
		version=v0.0.0-$(git rev-list --count HEAD)-g$(git describe --always --abbrev=12 --dirty --exclude '*')
else
	version=v0.0.0 commit='' time=1 # a plain copy, or a clone that git cannot read
fi

case ${1:-version} in
version) echo "$version" ;;
commit) echo "$commit" ;;
time) echo "$time" ;;
*)
	sed -n 's/^# usage: /usage: /p' scripts/version.sh >&2
	exit 2
	;;
esac
