#!/usr/bin/env bash
# Prints the version of the working tree: the git tag (v0.2.0), or the last tag with the
# number of commits since then (v0.2.0-7-g1a2b3c4d5e6f). Before the first tag, that tag is v0.0.0.
set -euo pipefail
cd "$(dirname "$0")/.."

if ! commit=$(git describe --always --abbrev=12 --dirty --exclude '*' 2>/dev/null); then
	echo v0.0.0 # not a clone
elif ! git describe --tags --match 'v[0-9]*' --abbrev=12 --dirty 2>/dev/null; then
	echo "v0.0.0-$(git rev-list --count HEAD)-g$commit"
fi
