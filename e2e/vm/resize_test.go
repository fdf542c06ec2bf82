package vm

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// sleeps returns a container that ends at once when it is asked to. more has its other fields.
func sleeps(name, more string) string {
	return fmt.Sprintf(`{name: %s, image: %q, command: [sh, -c, "trap exit TERM; busybox sleep 9999 & wait"], %s}`,
		name, busyboxImage, more)
}

func podWith(name, spec string) string {
	return fmt.Sprintf("---\n{apiVersion: v1, kind: Pod, metadata: {name: %s}, spec: {%s}}\n", name, spec)
}

// size returns the field resources with equal requests and limits, in millicores and MiB.
func size(cpu, memory int) string {
	return fmt.Sprintf(`"resources": {"requests": %s, "limits": %[1]s}`, fmt.Sprintf(`{"cpu": "%dm", "memory": "%dMi"}`, cpu, memory))
}

// sizer changes and checks the resources of a machine's pods.
type sizer struct {
	*machine
	cgroups map[string]string // the directories of the pods
}

func (s sizer) resize(pod, spec string) {
	s.t.Helper()
	s.run(fmt.Sprintf(`wherry patch pod %s --subresource=resize -p '{"spec": {%s}}'`, pod, spec))
}

// files waits until files of a pod's cgroup have the words of want. The file of a container is NAME-RESTARTS/FILE.
func (s sizer) files(want, pod string, names ...string) {
	s.t.Helper()
	if s.cgroups[pod] == "" {
		find := "find /sys/fs/cgroup -type d -name pod" + s.run("wherry get pod "+pod+" -o 'jsonpath={.metadata.uid}'")
		s.is("/pod", find)
		s.cgroups[pod] = s.run(find + " -print -quit")
	}
	s.is("="+want+".", "cd "+s.cgroups[pod]+" && echo =$(cat "+strings.Join(names, " ")+").")
}

// has waits for the limits of a pod, or of a run of a container, such as "a-0/".
func (s sizer) has(pod, run string, cpu, memory int) {
	s.t.Helper()
	s.files(fmt.Sprintf("%d 100000 %d", cpu*100, memory<<20), pod, run+"cpu.max", run+"memory.max")
}

// shows waits until a JSONPath template gives want for a pod.
func (s sizer) shows(want, pod, template string) {
	s.t.Helper()
	s.is(want, "wherry get pod "+pod+" -o 'jsonpath="+template+"'")
}

// countingMachine returns a cluster of one machine whose clock counts instructions.
func countingMachine(t *testing.T) *machine {
	t.Helper()
	sys := installed
	sys.counted = true // the suite's pods have to start with a hundredth of a processor
	m := newLAN(t).boot(sys, 1)[0]
	m.pinAddress() // by its slow clock, the machine would renew the lease too late
	cluster(m, m)
	return m
}

// TestResources covers each way to set and change a pod's resources once, with cgroup v2: by tests of Kubernetes' own suite, and
// then by checks that the suite lacks.
func TestResources(t *testing.T) {
	suite := filepath.Join(os.Getenv("WHERRY_SUITE"), "e2e.test")
	if _, err := os.Stat(suite); err != nil {
		t.Fatalf("$WHERRY_SUITE must name the directory of Kubernetes' suite; `make suite NAME=vm` sets it: %v", err)
	}
	m := countingMachine(t)
	runUpstream(m, suite)

	s := sizer{m, map[string]string{}}
	m.apply(podWith("one", `containers: [`+sleeps("a", size(200, 64))+`]`) +
		podWith("whole", size(300, 48)+`, volumes: [{name: v, emptyDir: {medium: Memory}}], containers: [`+
			sleeps("a", "volumeMounts: [{name: v, mountPath: /memory}]")+`]`))
	m.run("wherry wait --for=condition=Ready --timeout=9m pod one whole")
	shrinkBelowUsage(s)

	t.Log("a whole pod grows with its volume in memory")
	s.resize("whole", size(320, 64))
	s.has("whole", "a-0/", 320, 64)
	s.shows("64Mi 320m", "whole", "{.status.resources.limits.memory} {.status.allocatedResources.cpu}")
	s.is(" 65536 ", "wherry exec whole -- busybox df -k /memory")

	t.Log("a resize waits for room, also over a restart of noded")
	s.resize("whole", size(750, 64)) // the machine has one processor
	s.shows("Deferred", "whole", `{.status.conditions[?(@.type=="PodResizePending")].reason}`)
	m.run("systemctl restart noded")
	m.is("seen", "wherry exec whole -- echo seen")
	s.has("whole", "", 320, 64)
	m.run("wherry delete pod one")
	s.has("whole", "", 750, 64)
	s.has("whole", "a-0/", 750, 64)

	useHugePages(s)
}

func shrinkBelowUsage(s sizer) {
	s.t.Log("a limit below the usage waits until less is used, and kills nothing")
	s.files("29", "one", "a-0/cpu.weight")
	s.run("wherry exec one -- busybox dd if=/dev/zero of=/dev/shm/used bs=1M count=28")
	s.resize("one", `"containers": [{"name": "a", `+size(300, 24)+`}]`)
	s.shows("below current usage", "one", `{.status.conditions[?(@.type=="PodResizeInProgress")].message}`)
	s.has("one", "a-0/", 200, 64)
	s.run("wherry exec one -- busybox rm /dev/shm/used")
	s.has("one", "a-0/", 300, 24)
	s.has("one", "", 300, 24)
	s.files("40", "one", "a-0/cpu.weight")
	s.shows("24Mi 0", "one", "{.status.resources.limits.memory} {.status.containerStatuses[0].restartCount}")
}

func useHugePages(s sizer) {
	s.t.Log("huge pages are taken out of the memory of all pods")
	var before int
	if _, err := fmt.Sscan(s.run("cat "+s.cgroups["whole"]+"/../memory.max"), &before); err != nil {
		s.t.Fatal(err)
	}
	s.run("sync; echo 1 >/proc/sys/vm/drop_caches; echo 4 >/proc/sys/vm/nr_hugepages")
	s.files(strconv.Itoa(before-8<<20), "whole", "../memory.max")
	s.is("8Mi", "wherry get node "+s.name+" -o 'jsonpath={.status.allocatable.hugepages-2Mi}'")

	s.t.Log("only a container that requests huge pages gets some")
	s.apply(podWith("huge", `volumes: [{name: v, emptyDir: {medium: HugePages}}], containers: [`+
		sleeps("a", `volumeMounts: [{name: v, mountPath: /huge}], resources: {limits: {memory: 32Mi, hugepages-2Mi: 4Mi}}`)+`, `+
		sleeps("b", "")+`]`))
	s.run("wherry wait --for=condition=Ready --timeout=9m pod huge")
	s.files("4194304 4194304 0", "huge", "hugetlb.2MB.max", "a-0/hugetlb.2MB.max", "b-0/hugetlb.2MB.max")
	const take = "busybox fallocate -l 4194304 /huge/a && echo 4; busybox fallocate -l 2097152 /huge/b 2>/dev/null && echo 6"
	if got := s.in("huge -c a", take); got != "4" {
		s.t.Errorf("the pod got huge pages in steps of %q MiB, want 4", got)
	}
}
