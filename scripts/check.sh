#!/usr/bin/env bash
# Runs the checks that need buf, api-linter, vet or staticcheck, the quickest first. A failed check does not stop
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

# api_linter prints its report only if there are findings.
api_linter() {
	local linter report
	linter=$(realpath "$tools/api-linter")
	report=$(cd proto && "$linter" --config api-linter.yaml --set-exit-status wherry/v1/*.proto) || { echo "$report" && return 1; }
}

check "buf lint" "$tools/buf" lint
check "api-linter" api_linter
check "buf breaking" "$tools/buf" breaking --against proto/wherry.binpb
check "generated files are up to date" scripts/generate.sh --check "$tools"
check "go vet" "$GO" vet ./...
check "go vet in client" "$GO" -C client vet ./...
check "go vet in bench" "$GO" -C bench vet ./...
check "go test in bench" "$GO" -C bench test .
check "unused code" "$tools/staticcheck" -tags "$TAGS" -checks U1000 ./... "$("$GO" list -m)/client/..."

if ((${#failed[@]})); then
	printf 'failed: %s\n' "${failed[@]}" >&2
	exit 1
fi
