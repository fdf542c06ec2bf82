#!/usr/bin/env bash
# Runs the long suites, which are not part of `make test-all`. `make suite NAME=…` calls this script with Go's flags
# and the paths of the tests' inputs. To add a suite, add a row to the table and a function suite_NAME.
#
# usage: scripts/suite.sh              prints the table
#        scripts/suite.sh NAME         runs one suite
#        scripts/suite.sh all|NAME…    runs several, also after a failure, with their logs in .cache/suites;
#                                      all leaves out those that need the Internet
#        scripts/suite.sh --matrix     prints the names for the nightly workflow
set -euo pipefail
cd "$(dirname "$0")/.."
trap 'exit 130' INT
cache=$PWD/.cache

# The name, the variables with their defaults, and the subject of each suite.
table='
demo       |                             | the demo of the README
tutorials  | RUN=                        | the pages of docs/tutorials as printed, on hosts with systemd
package    |                             | the packages for all architectures
release    | ARCH=                       | two releases with equal bytes; install.sh, upgrades and forgeries with apt, dnf and neither
race       |                             | the race detector also on the tests of whole members and clusters
fuzz       | FUZZTIME=10s RUN=           | each fuzz target in turn
seeds      | MINUTES=30 SEED=            | the random walks of the controllers, with consecutive seeds from SEED or from a random one
chaos      | ROUNDS=200 SEED=            | faults in the Raft cluster, under checked clients
crash      | CUTS=1000 SEED=0            | power cuts under the log, a replica and a cluster; elections on very slow disks
soak       | LENGTH=1200                 | full load on all processors for LENGTH seconds: no election may be needed
faults     | ROUNDS=100 SEED=            | faults on a testbed of 3 members and 2 nodes, under clients that count their writes
walk       | MINUTES=30 SEED= ACTIONS= SCRIPT= SHRINK=10 STRICT= | the random walk of the whole cluster: see docs/internals/walk.md
sweep      | MINUTES=30 SEED= ACTIONS= SHRINK=10 STRICT= | one action of the walk after the other, with a kill after each of its writes
rollout    | ROLLOUTS=20 RATE=2000       | rolling updates under load, also behind an Ingress: no request may fail
healing    |                             | on a quiet machine: an address moves within 3 s, and pods are replaced within 20 s
members    | RUN=^TestMembers            | a member with lead: last over ten kills of the leader; a standby takes over, and its voter returns
backup     | RUN=^TestOffsite            | PostgreSQL to S3 and back to blank machines; faults during backups and restores; each way back; a move; RUN=TestSpeed measures
snapshots  | RUN=                        | snapshots of PostgreSQL under load on ext4 and XFS; lost states and nodes; the snapshot tests of Kubernetes
compose    | RUN=^TestCompose            | Compose files: PostgreSQL over reboots and restores, killed commands, networks, nginx, Tailscale; the speed of up
docker     | RECORD= RUN=                | the same scenarios under the engine of Docker and under Wherry: see docs/reference/compose-differences.md
status     | RUN=                        | alerts over a power cut and a change of leader; remedies for volumes; the web page in Chromium
network    | LENGTH=300 PODS=1000 RUN=   | endpoints that change under traffic; forbidden first packets; VPNs, firewalls and resolvers, or only the row RUN
acme       |                             | certificates from pebble, by HTTP-01 and by DNS-01 with Knot
gateway    | RUN= CHANNEL= KEEP=         | the conformance tests of the Gateway API, into docs/reference/; Gateways under faults and attacks
dashboards |                             | Prometheus in a pod: the series of the usual dashboards have plausible values
registry   |                             | pulls from docker-registry: over a line that is cut, and with the registry off
updates    | RUN=                        | PostgreSQL is rolled back with its data, also under kills; newer images in docker-registry
operators  | RUN=                        | helm, operators, metrics-server and kube-state-metrics; custom resources beside Kubernetes
upgrade    | FROM=                       | an upgrade from the previous release or the revision FROM, and back, under load
install    |                             | wherry cluster upgrade --install with ssh, sudo, apt and dnf, on one machine and on four
vm         | VM=.cache/vm RUN=           | the package on virtual machines, whose images are in VM: boots, power cuts, Docker, firewalld, arm64
cgroup2    | VM=.cache/vm RUN=           | the tests that take other paths with cgroup v2, in a Debian 13 guest; cgroup namespaces beside containerd
replicas   | RUN= LONG=1h SHORT=10m SEED=| the replication protocol with three faults; DRBD in guests: traps and a soak; PostgreSQL on three machines
vagrant    | VM=.cache/vm                | the Vagrantfile with libvirt
rules      | RUN= MUTATIONS= SEED= V=    | defaults, validation and warnings of the kind RUN beside Kubernetes; V=1 prints the objects
apps       | RUN=                        | needs the Internet: the applications in examples/apps with their real images
csi        | FOCUS=                      | needs the Internet: the tests of Kubernetes with its CSI hostpath driver
kernel     | RUN= SAMPLE=1 FOCUS= IMAGES=| needs the Internet, or IMAGES: the tests of Kubernetes for NFS, SCTP and out-of-memory scores, on virtual machines
vuln       |                             | needs the Internet: govulncheck finds no known vulnerability that the programs can reach
'

# gotest TIMEOUT PATTERN PACKAGE… [FLAG…] fails also if the pattern selects no test.
gotest() {
	local count
	{ count=$("$GO" test -count=1 -v -p 1 -timeout "$1" -run "$2" "${@:3}" | tee >(cat >&3) | { grep -c '^=== RUN' || true; }); } 3>&1
	if ((count == 0)); then
		echo "no test of this suite matches $2" >&2
		return 1
	fi
}

# at_least VARIABLE N fails unless the variable has a whole number of at least N.
at_least() {
	if ! [[ ${!1} =~ ^(0|[1-9][0-9]{0,17})$ ]] || ((${!1} < $2)); then
		echo "$1 must be a whole number of at least $2, not '${!1}'" >&2
		exit 2
	fi
}

suite_demo() {
	$MAKE demo
}

suite_tutorials() {
	$MAKE deps-test build .cache/tools/nfpm .cache/tutorials-root.tar
	WHERRY_TUTORIALS=1 WHERRY_HOST_ROOT=$cache/tutorials-root.tar gotest 30m "^TestTutorials$/$RUN" ./e2e/systemd
}

suite_package() {
	$MAKE package
}

suite_release() {
	$MAKE deps-test deps-release .cache/tools/nfpm .cache/release-root.tar
	scripts/test-releases.sh "$cache/releases"
	WHERRY_RELEASES=$cache/releases WHERRY_HOST_ROOT=$cache/release-root.tar gotest 60m '^TestRelease$' ./e2e/systemd
}

suite_race() {
	$MAKE test-race
}

suite_fuzz() {
	scripts/fuzz.sh "$FUZZTIME" "$RUN"
}

# The first pass runs one seed and counts the walks. The second divides the remaining time among them.
suite_seeds() {
	at_least MINUTES 1
	[[ -z $SEED ]] || at_least SEED 0
	local seed=${SEED:-$((RANDOM << 15 | RANDOM))} end=$((SECONDS + MINUTES * 60)) packages walks left
	echo "SEED=$seed"
	mapfile -t packages < <("$GO" list -f '{{.ImportPath}} {{.TestImports}} {{.XTestImports}}' ./internal/... |
		awk '/\/testkit\/walk[] ]/ { print $1 }')
	export WHERRY_UPDATES=1
	mkdir -p "$cache"
	gotest 30m Walk "${packages[@]}" -first-seed "$seed" -duration 1ns | tee "$cache/first-seed.log"
	walks=$(grep -c 'walked the seeds' "$cache/first-seed.log")
	left=$((end - SECONDS))
	((left > 0)) || return 0
	gotest "$((MINUTES + 30))m" Walk "${packages[@]}" -first-seed $((seed + 1)) -duration "$((left * 1000 / walks))ms"
}

suite_chaos() {
	scripts/wallclock.sh .cache/wallclock
	WHERRY_CHAOS_ROUNDS=$ROUNDS WHERRY_CHAOS_SEED=${SEED:-$RANDOM} \
		gotest 60m . -tags "$TAGS,wallclock" -overlay .cache/wallclock/overlay.json ./internal/raftstore/chaos
}

suite_crash() {
	gotest 30m TestCrash ./internal/raftstore/raftlog -cuts "$CUTS" -seed "$SEED"
	gotest 60m TestCrash ./internal/raftstore -cuts "$CUTS" -seed "$SEED"
	gotest 60m TestBoltPowerCut ./internal/raftstore -boltcuts "$CUTS" -seed "$SEED"
	gotest 10m TestSlowElection ./internal/raftstore -long
}

suite_soak() {
	WHERRY_SOAK=$LENGTH gotest 60m TestSoak ./internal/raftstore/chaos
}

suite_faults() {
	$MAKE deps-test helpers
	WHERRY_FAULT_ROUNDS=$ROUNDS WHERRY_FAULT_SEED=$SEED gotest 120m '^TestFaults$' ./e2e/faults
}

# walk TEST [FLAG…] runs a test of e2e/walk. Its time limit allows for the last round, and for the last attempt to shorten a script.
walk() {
	local seed=${SEED:-$((RANDOM << 15 | RANDOM))}
	at_least MINUTES 1
	at_least SHRINK 0
	[[ -z $SEED ]] || at_least SEED 0
	$MAKE deps-test helpers
	echo "SEED=$seed"
	gotest "$((MINUTES + SHRINK + 45))m" "^$1\$" ./e2e/walk -seed "$seed" -duration "${MINUTES}m" -shrink "${SHRINK}m" \
		-actions "$ACTIONS" ${STRICT:+-strict} -output "${WHERRY_E2E_LOGS:-$cache/walk}" "${@:2}"
}

suite_walk() {
	local script=
	[[ -z $SCRIPT ]] || script=$(realpath -e "$SCRIPT")
	walk TestWalk -script "$script"
}

suite_sweep() {
	walk TestSweep
}

suite_rollout() {
	$MAKE deps-test helpers
	WHERRY_ROLLOUTS=$ROLLOUTS WHERRY_ROLLOUT_RATE=$RATE gotest 30m '^TestRollingUpdate$' ./e2e/shared
	WHERRY_QUIET=1 gotest 30m '^TestIngress$' ./e2e/isolated
}

suite_healing() {
	$MAKE deps-test helpers
	WHERRY_QUIET=1 gotest 30m '^TestSelfHealing$' ./e2e/isolated
}

suite_members() {
	$MAKE deps-test helpers .cache/host-root.tar
	WHERRY_MEMBERS=1 gotest 60m "$RUN" ./e2e/suites ./e2e/systemd
}

suite_backup() {
	$MAKE deps-test helpers .cache/programs.tar.gz .cache/tools/nfpm .cache/host-root.tar
	$MAKE examples/grpc/node/node_modules/.package-lock.json
	WHERRY_OFFSITE=1 gotest 60m "$RUN" ./e2e/suites ./e2e/systemd
}

# RUN selects some of Wherry's own tests, and leaves out those of Kubernetes.
suite_snapshots() {
	$MAKE deps-test helpers .cache/programs.tar.gz
	gotest 60m "${RUN:-^TestSnapshots}" ./e2e/{isolated,suites}
	[[ -n $RUN ]] || $MAKE conformance DRIVER="$PWD/e2e/conformance/local-driver.yaml" FOCUS='Driver: local.wherry.dev' \
		LABELS='Feature: consistsOf VolumeSnapshotDataSource' PARALLEL=4
}

suite_compose() {
	$MAKE deps-test helpers .cache/programs.tar.gz
	[[ ! TestComposeTailscale =~ $RUN ]] || $MAKE .cache/tools/containerboot
	gotest 60m "$RUN" ./e2e/{shared,suites}
}

# RUN selects projects of e2e/parity/scenarios. RECORD=1 writes the answers.
suite_docker() {
	$MAKE deps-test helpers
	scripts/docker.sh "$cache/docker"
	WHERRY_UPDATE=$RECORD WHERRY_DOCKER=$cache/docker gotest 30m "^TestDockerAnswers\$/($RUN)" ./e2e/suites
	WHERRY_UPDATE=$RECORD gotest 30m "^TestLikeDocker\$/($RUN)" ./e2e/isolated
}

suite_status() {
	$MAKE deps-test deps-browser helpers e2e/ui/node_modules/.package-lock.json
	mkdir -p .cache/screenshots
	for test in ${RUN:-TestStatusAlerts TestStatusStorage TestStatusProtectedData TestStatusPage}; do
		WHERRY_SCREENSHOTS=$cache/screenshots gotest 30m "$test" ./e2e/suites
	done
}

suite_network() {
	$MAKE deps-test deps-network helpers
	scripts/docker.sh "$cache/docker" dockerd
	scripts/surroundings.sh "$cache/surroundings"
	WHERRY_DOCKER=$cache/docker WHERRY_DEBIAN=$cache/surroundings gotest 90m "^TestSurroundings\$/$RUN" ./e2e/surroundings
	[[ -z $RUN ]] || return 0
	WHERRY_CHURN_SECONDS=$LENGTH gotest 30m '^TestEndpointChurn$' ./e2e/shared
	WHERRY_POLICY_STARTS=$PODS gotest 30m '^TestFirstPacket$' ./e2e/shared
}

suite_acme() {
	$MAKE deps-test helpers
	scripts/acme.sh "$cache/acme"
	WHERRY_ACME=$cache/acme gotest 30m '^TestACME$' ./e2e/suites
}

# RUN selects conformance tests or, if it begins with Test, Wherry's own. KEEP=1 keeps the testbeds of the former until the next run.
suite_gateway() {
	local module older
	$MAKE deps-test helpers .cache/gateway/conformance.test
	if [[ $RUN != Test* ]]; then
		module=$("$GO" -C tools/gateway list -m -f '{{.Dir}}' sigs.k8s.io/gateway-api)
		"$GO" run ./e2e/gatewayapi -dir .cache/gateway -module "$module" -version "$(scripts/version.sh)" \
			-run "$RUN" -channel "$CHANNEL" ${KEEP:+-keep}
	fi
	if [[ -z $RUN || $RUN == Test* ]]; then
		older=$("$GO" -C / mod download -json sigs.k8s.io/gateway-api@v1.2.1 | sed -n 's/.*"Dir": "\(.*\)",/\1/p')
		WHERRY_OLDER_GATEWAY_API=$older gotest 60m "${RUN:-^TestGateway(Isolation|Definitions|Tenants|ProtectionsAndClasses)$}" ./e2e/suites
	fi
}

suite_dashboards() {
	$MAKE deps-test helpers
	[[ -e $cache/prometheus.tar.gz ]] || scripts/programs.sh "$cache/prometheus.tar.gz" prometheus
	WHERRY_PROMETHEUS=$cache/prometheus.tar.gz gotest 30m '^TestDashboards$' ./e2e/suites
}

suite_registry() {
	$MAKE deps-test deps-registry helpers
	WHERRY_REGISTRY=docker-registry gotest 30m TestRegistry ./e2e/suites
}

suite_updates() {
	$MAKE deps-test deps-registry helpers .cache/programs.tar.gz
	local all='^Test(RollbackWalk|DataRollback|ImageUpdates)'
	WHERRY_UPDATES=1 WHERRY_REGISTRY=docker-registry gotest 60m "${RUN:-$all}" ./internal/controllers ./e2e/suites
}

suite_operators() {
	$MAKE deps-test deps-bench helpers
	scripts/operators.sh "$cache/operators"
	local all='^Test(Operator|SampleController|Helm|KubeStateMetrics|MetricsServer|LikeUpstream)$'
	WHERRY_OPERATORS=$cache/operators gotest 60m "${RUN:-$all}" ./e2e/suites
}

# The newer daemons get a level that exists only in tests: see docs/internals/upgrades.md.
suite_upgrade() {
	local old
	$MAKE deps-test build BIN=.cache/newer MORE_LDFLAGS="-X $("$GO" list -m)/internal/base/level.testLevel=on"
	old=$(scripts/older.sh "$FROM")
	WHERRY_BIN=$cache/newer WHERRY_OLD_BIN=$old gotest 30m . ./e2e/upgrade
}

suite_install() {
	local version
	$MAKE deps-test deps-release .cache/tools/nfpm .cache/ssh-root.tar
	for version in 0.1.0 0.1.1; do
		$MAKE build BIN=".cache/builds/$version" VERSION="v$version"
	done
	WHERRY_BUILDS=$cache/builds WHERRY_HOST_ROOT=$cache/ssh-root.tar gotest 60m '^TestUpgradeOverSSH$' ./e2e/systemd
}

# deb PROGRAMS prints the path of a package for emulated machines. They unpack slowly, so it is not compressed.
deb() {
	VERSION=$(scripts/version.sh) NATIVE=bin COMPRESSION=none scripts/package.sh "$1" "$VM/packages" deb
}

# detect_kvm KERNEL sets WHERRY_KVM to 1 if the kernel boots with KVM, up to its panic for lack of a disk. Inside another virtual
# machine, /dev/kvm may exist although guests hang.
detect_kvm() {
	local console
	if [[ ! -v WHERRY_KVM ]]; then
		export WHERRY_KVM=0
		console=$(timeout -s KILL 30 qemu-system-x86_64 -M q35 -accel kvm -cpu host -m 256 -nodefaults -display none -serial stdio \
			-no-reboot -kernel "$1" -append 'console=ttyS0 quiet panic=-1' </dev/null 2>&1) || true
		[[ $console != *'Unable to mount root fs'* ]] || WHERRY_KVM=1
	fi
	echo "WHERRY_KVM=$WHERRY_KVM"
}

# guests DEBIAN IMAGE… prepares the virtual machines of a Debian release.
guests() {
	DEBIAN=$1 scripts/vm-image.sh "$VM" "${@:2}"
	detect_kvm "$VM/debian$1-amd64/vmlinuz"
}

# These tests of e2e/vm belong to the suite replicas.
replicated='^Test(LossyDisk|ReplicatedClaims|TwoMachines)$'

suite_vm() {
	local amd64 arm64
	VM=$(realpath -m "$VM")
	$MAKE deps-test deps-vm deps-cross helpers .cache/tools/nfpm .cache/conformance/e2e.test .cache/programs.tar.gz
	guests 12 crowded
	guests 13 guarded
	ARCH=arm64 scripts/vm-image.sh "$VM" stock
	scripts/cross.sh arm64 .cache/cross/libseccomp-arm64 "$MAKE" build BIN=.cache/cross/linux-arm64
	rm -rf "$VM/packages"
	amd64=$(deb bin)
	arm64=$(deb .cache/cross/linux-arm64)
	WHERRY_PACKAGE=$amd64 WHERRY_PACKAGE_ARM64=$arm64 WHERRY_VM=$VM WHERRY_SUITE=$cache/conformance \
		WHERRY_PROGRAMS=$cache/programs.tar.gz gotest 8h "$RUN" ./e2e/vm -skip "$replicated|TestKubernetesSuite|TestCgroupV2"
}

# RUN selects parts of TestCgroupV2.
suite_cgroup2() {
	local package cri
	VM=$(realpath -m "$VM")
	$MAKE deps-test deps-vm helpers .cache/tools/nfpm .cache/tools/grpcurl
	guests 13 guarded
	"$GO" -C tools/conformance mod download k8s.io/cri-api
	cri=$("$GO" -C tools/conformance list -m -f '{{.Dir}}' k8s.io/cri-api)/pkg/apis/runtime/v1/api.proto
	rm -rf "$VM/packages"
	package=$(deb bin)
	WHERRY_PACKAGE=$package WHERRY_VM=$VM WHERRY_CRI_PROTO=$cri gotest 3h "^TestCgroupV2\$/($RUN)" ./e2e/vm
}

# RUN selects tests in guests, or as TestProtocol the search. SEED repeats the random rounds of TestReplicatedClaims.
# The nightly workflow has a job for each test, so add a new test there too.
suite_replicas() {
	local package VM=$cache/vm
	if [[ -z $RUN || $RUN == TestProtocol ]]; then
		gotest 60m '^TestProtocol$' ./internal/node/replication -deep
	fi
	[[ $RUN != TestProtocol ]] || return 0
	if [[ -z $RUN || ! ${RUN%%/*} =~ $replicated ]]; then
		$MAKE deps-replicas build
		scripts/replica-image.sh "$cache/replicas"
		detect_kvm "$cache/replicas/6.1/vmlinuz"
		CGO_ENABLED=0 GOARCH=amd64 "$GO" build -ldflags '-s -w' -o "$cache/replicas/" ./e2e/replicas/agent
		WHERRY_GUESTS=$cache/replicas gotest 0 "$RUN" ./e2e/replicas -long-soak "$LONG" -short-soak "$SHORT"
	fi
	if [[ -z $RUN || ${RUN%%/*} =~ $replicated ]]; then
		$MAKE deps-test deps-vm build .cache/tools/nfpm .cache/programs.tar.gz
		guests 12 lean
		rm -rf "$VM/packages"
		package=$(deb bin)
		WHERRY_PACKAGE=$package WHERRY_VM=$VM gotest 4h "${RUN:-$replicated}" ./e2e/vm -seed "${SEED:-0}"
	fi
}

suite_vagrant() {
	local package
	VM=$(realpath -m "$VM")
	$MAKE deps-test deps-vm deps-vagrant build .cache/tools/nfpm
	guests 13 box
	rm -rf "$VM/packages"
	package=$(deb bin)
	WHERRY_PACKAGE=$package scripts/test-vagrant.sh "$VM"
}

suite_rules() {
	local api
	"$GO" build -o "$cache/tools/" ./internal/testkit/kindrules
	"$GO" -C tools/conformance mod download k8s.io/api
	api=$("$GO" -C tools/conformance list -m -f '{{.Dir}}' k8s.io/api)
	"$GO" -C tools/conformance test -count=1 -timeout 60m ${V:+-v} -run "TestRules/$RUN" ./rules \
		-kindrules "$cache/tools/kindrules" -api "$api" ${MUTATIONS:+-mutations "$MUTATIONS"} ${SEED:+-seed "$SEED"}
}

suite_apps() {
	local images
	$MAKE deps-test deps-pull helpers
	mapfile -t images < <(sed -n 's/^ *image: //p' examples/apps/*.yaml)
	scripts/pull.sh "$cache/images/apps" "${images[@]}"
	WHERRY_APP_IMAGES=$cache/images/apps gotest 60m "^TestApps$/$RUN" ./e2e/suites
}

# The tests with a label Feature need more than the driver, such as the snapshot controller.
suite_csi() {
	local manifests images
	$MAKE deps-pull
	"$GO" -C tools/conformance mod download k8s.io/kubernetes
	manifests=$("$GO" -C tools/conformance list -m -f '{{.Dir}}' k8s.io/kubernetes)/test/e2e/testing-manifests/storage-csi/hostpath
	mapfile -t images < <(grep -rhoP 'image: \K\S+/sig-storage/\S+' "$manifests" | sort -u)
	scripts/pull.sh "$cache/images/csi" "${images[@]}" registry.k8s.io/sig-storage/snapshot-controller:v8.6.0
	$MAKE conformance IMAGES="$cache/images/csi" FOCUS="Driver: csi-hostpath.*$FOCUS" \
		LABELS='sig-storage && Feature: isEmpty && !Disruptive && !Serial && !Slow && !Flaky'
}

# RUN selects the areas nfs, network or resources. IMAGES is a directory with archives of the two images below.
suite_kernel() {
	local package VM=$cache/vm
	if [[ -z $IMAGES ]]; then
		IMAGES=$cache/images/nfs
		$MAKE deps-pull
		scripts/pull.sh "$IMAGES" registry.k8s.io/e2e-test-images/volume/nfs:1.6.0 registry.k8s.io/sig-storage/nfs-provisioner:v4.0.8
	fi
	$MAKE deps-test deps-vm deps-conformance build .cache/tools/nfpm .cache/conformance/images.tar
	"$GO" build -o "$cache/conformance/runner" ./e2e/conformance
	guests 12
	rm -rf "$VM/packages"
	package=$(deb bin)
	WHERRY_PACKAGE=$package WHERRY_VM=$VM WHERRY_SUITE=$cache/conformance WHERRY_BIN=$PWD/bin \
		gotest 12h "TestKubernetesSuite/$RUN" ./e2e/vm -images "$(realpath "$IMAGES")" -sample "$SAMPLE" -focus "$FOCUS"
}

suite_vuln() {
	$MAKE deps-build
	CGO_ENABLED=0 "$GO" -C tools/vuln build -o "$cache/tools/" tool
	"$cache/tools/govulncheck" -tags "$TAGS" ./cmd/...
}

# field NAME N prints column N of a suite's row.
field() {
	awk -F ' *[|] *' -v name="$1" -v n="$2" '$1 == name { print $n }' <<<"$table"
}

# run NAME runs a suite. Variables that are not set get their defaults.
run() {
	printf '\033[1m== %s: %s\033[0m\n' "$1" "$(field "$1" 3)"
	for default in $(field "$1" 2); do
		[[ -v ${default%%=*} ]] || declare "$default"
	done
	"suite_$1"
}

# run_each NAME… runs each suite in a process of its own, and prints a table of the results.
run_each() {
	local rows=(suite result time log) code=0 log result
	mkdir -p .cache/suites
	for name; do
		log=.cache/suites/$name.log
		result=ok
		SECONDS=0
		echo "== $name >$log"
		if ! scripts/suite.sh "$name" >"$log" 2>&1; then
			result=FAILED
			code=1
		fi
		rows+=("$name" "$result" "$(printf '%dm%02ds' $((SECONDS / 60)) $((SECONDS % 60)))" "$log")
	done
	echo
	printf '%-11s %-7s %8s  %s\n' "${rows[@]}"
	return $code
}

if [[ $* == --matrix ]]; then
	echo "suites=[$(awk 'NF { print "\"" $1 "\"" }' <<<"$table" | paste -sd ,)]"
	exit
elif [[ $* == all ]]; then
	mapfile -t names < <(awk 'NF && !/needs the Internet/ { print $1 }' <<<"$table")
	set -- "${names[@]}"
fi
for name; do
	if [[ -z $(field "$name" 1) ]]; then
		echo "there is no suite named $name; \`make suite\` lists them" >&2
		exit 2
	fi
done
case $# in
0) printf 'make suite NAME=… [VARIABLE=VALUE…]\n%s' "$table" ;;
1) run "$1" ;;
*) run_each "$@" ;;
esac
