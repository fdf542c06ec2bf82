#!/usr/bin/env bash
# Makes each target in turn, also after a failure, and prints a table of the results.
# The output of a target goes to DIR/TARGET.log. The exit code is 1 if a target failed.
#
# usage: scripts/test-all.sh DIR TARGET…
set -euo pipefail
trap 'exit 130' INT

dir=${1:?usage: scripts/test-all.sh DIR TARGET…}
shift
mkdir -p "$dir"
format='%-15s %-7s %8s  %s\n'
rows=(suite result time log)
code=0
for suite; do
	log=$dir/$suite.log result=ok SECONDS=0
	echo "== make $suite >$log"
	"${MAKE:-make}" "$suite" >"$log" 2>&1 || result=FAILED code=1
	rows+=("$suite" "$result" "$(printf '%dm%02ds' $((SECONDS / 60)) $((SECONDS % 60)))" "$log")
done
echo
printf "$format" "${rows[@]}"
exit $code
