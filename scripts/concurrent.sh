#!/usr/bin/env bash
# Prints the packages whose unit tests run with the race detector: those whose code or tests start goroutines, lock, use
# channels, or run a server or a cluster in the test's process.
#
# usage: scripts/concurrent.sh [--quick]
set -euo pipefail
cd "$(dirname "$0")/.."

signs='(^|[{;[:space:]])go (func|[[:alnum:]_.]+\()|\.Go\(|AfterFunc\(|"sync(/atomic)?"|\bchan\b|<-'
signs+='|httptest\.|testcluster\.|testkit\.(GRPC|Serve)\(|\.Parallel\(\)'

# These packages start no goroutines themselves, and their tests are slow with the race detector. It checks the controllers in
# the tests of internal/controllers, and their concurrent writes in those of internal/reconcile/workload. The tests of
# kubeapi/render count allocations, to which the detector adds; it checks that package in the tests of internal/kubeapi.
# node/replication and health/problems have only pure functions.
omitted='internal/(testkit/archtest|api/kinds|kubeapi/render|node/replication|health/problems|'
omitted+='controllers/(cronjob|daemonset|deployment|disruption|job|statefulset))'

# --quick also leaves out the packages whose tests run whole members or clusters. They take half of the time.
if [[ ${1:-} == --quick ]]; then
	omitted+='|cmd/controld|internal/(apiserver|cli|cluster/backupscheduler|controllers|controllers/volumetransfer|kubeapi|raftstore)'
fi

module=$(sed -n 's/^module //p' go.mod)
find client cmd internal examples -name '*_test.go' -not -path '*/node_modules/*' -printf '%h\n' | sort -u | grep -vxE "$omitted" |
	while read -r package; do
		if grep -qE "$signs" "$package"/*.go; then
			echo "$module/$package" # the path of a directory would not do for the module in client/
		fi
	done
