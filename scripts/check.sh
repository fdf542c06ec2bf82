#!/usr/bin/env bash
# Runs the checks that start no program of Wherry, the quickest first. A failed check does not stop
# the others, so that one run shows every fault. `make check` builds the tools and sets Go's flags.
#
# usage: scripts/check.sh DIRECTORY-OF-THE-TOOLS
set -euo pipefail
cd "$(dirname "$0")/.."
tools=${1:?usage: scripts/check.sh DIRECTORY-OF-THE-TOOLS}

failed=()

# check TITLE COMMAND…
check() {
	printf '\033[1m== %s\033[0m\n' "$1"
	"${@:2}" || failed+=("$1")
}

formatted() {
	local files
	files=$(find . -name '*.go' -not -path './.cache/*' -not -path '*/node_modules/*' -exec gofmt -l {} +) || return
	[[ -z $files ]] && return
	printf 'not formatted; run gofmt -w on:\n%s\n' "$files"
	return 1
}

check "gofmt" formatted
check "buf lint" "$tools/buf" lint
check "buf breaking" "$tools/buf" breaking --against proto/wherry.binpb
check "generated files are up to date" scripts/generate.sh --check "$tools"
check "layers and other rules of docs/layout.md" "$GO" test ./internal/testkit/archtest
check "go vet" "$GO" vet ./...
check "go vet in bench" "$GO" -C bench vet ./...
check "unused code" "$tools/staticcheck" -tags "$TAGS" -checks U1000 ./...

if ((${#failed[@]})); then
	printf 'failed: %s\n' "${failed[@]}" >&2
	exit 1
fi
