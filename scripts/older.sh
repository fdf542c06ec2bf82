#!/usr/bin/env bash
# Builds the programs of an older revision, once, and prints their directory. The default is the previous release.
#
# usage: scripts/older.sh [REVISION]
set -euo pipefail
cd "$(dirname "$0")/.."

# Until there is a release, upgrades start from this commit. Older ones speak other protocols.
oldest=14e83254
revision=${1:-$(git describe --tags --abbrev=0 --match 'v[0-9]*' HEAD^ 2>/dev/null || echo "$oldest")}

if ! commit=$(git rev-parse --verify --quiet "$revision^{commit}"); then
	echo "there is no revision $revision in this clone" >&2
	if [[ $(git rev-parse --is-shallow-repository) == true ]]; then
		echo "the clone is shallow; \`git fetch --unshallow\` gets the rest" >&2
	fi
	exit 1
fi
dir=$PWD/.cache/older/$commit
if [[ ! -e $dir/bin ]]; then
	rm -rf "$dir"
	mkdir -p "$dir/src"
	git archive "$commit" | tar -x -C "$dir/src"
	# The sources are no clone, and the one around them is of another revision.
	GIT_CEILING_DIRECTORIES=$dir GOFLAGS="${GOFLAGS:-} -buildvcs=false" \
		make -C "$dir/src" build VERSION="$(git describe --tags --always "$commit")" >&2
	mv "$dir/src/bin" "$dir/bin"
	rm -rf "$dir/src"
fi
echo "$dir/bin"
