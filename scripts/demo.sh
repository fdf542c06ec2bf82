#!/usr/bin/env bash
# Runs the README's demo, see e2e/demo. `make demo` builds the programs first.
set -euo pipefail
cd "$(dirname "$0")/.."
: "${WHERRY_BIN:=$PWD/bin}" "${WHERRY_TOOLS:=$PWD/.cache/tools}"
export WHERRY_BIN WHERRY_TOOLS
exec go run ./e2e/demo "$@"
