package vm

import (
	"fmt"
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

// TestResources covers each way to set and change a pod's resources once, with cgroup v2. The limits of CPU are generous, since
// they also apply to the start of a container, which is slow on an emulated machine.
func TestResources(t *testing.T) {
	m := newLAN(t).machines(1)[0]
	cluster(m, m)
	s := sizer{m, map[string]string{}}
	const restarts = `resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}], `
	m.apply(podWith("two", `containers: [`+sleeps("a", size(200, 32))+`, `+sleeps("b", restarts+size(200, 32))+`]`) +
		podWith("whole", size(300, 48)+`, volumes: [{name: v, emptyDir: {medium: Memory}}], containers: [`+
			sleeps("a", "volumeMounts: [{name: v, mountPath: /memory}]")+`, `+sleeps("b", restarts)+`]`) +
		podWith("init", `initContainers: [`+sleeps("a", size(200, 32))+`], containers: [`+sleeps("b", size(10, 16))+`]`))
	m.run("wherry wait --for=condition=Ready --timeout=9m pod two whole")

	t.Log("an init container shrinks")
	s.shows("true", "init", "{.status.initContainerStatuses[0].started}")
	s.has("init", "a-0/", 200, 32)
	s.resize("init", `"initContainers": [{"name": "a", `+size(50, 24)+`}]`)
	s.has("init", "a-0/", 50, 24)
	s.has("init", "", 50, 24)

	resizeContainers(s)
	resizePodLevel(s)

	t.Log("a resize waits for room, also over a restart of noded")
	var cpus int
	if _, err := fmt.Sscan(m.run("nproc"), &cpus); err != nil {
		t.Fatal(err)
	}
	s.resize("whole", size(cpus*1000-300, 64))
	s.shows("Deferred", "whole", `{.status.conditions[?(@.type=="PodResizePending")].reason}`)
	m.run("systemctl restart noded")
	m.is("seen", "wherry exec whole -c a -- echo seen")
	s.has("whole", "", 320, 64)
	m.run("wherry delete pod two")
	s.has("whole", "", cpus*1000-300, 64)
	s.has("whole", "b-1/", cpus*1000-300, 64)

	useHugePages(s)
}

func resizeContainers(s sizer) {
	resize := func(name string, cpu, memory int) {
		s.t.Helper()
		s.resize("two", fmt.Sprintf(`"containers": [{"name": %q, %s}]`, name, size(cpu, memory)))
	}
	s.t.Log("the pod's limits are the sum of its containers' limits")
	s.has("two", "", 400, 64)
	s.has("two", "b-0/", 200, 32)
	s.files("29", "two", "a-0/cpu.weight")
	s.t.Log("a container grows and shrinks in place")
	for _, to := range []struct {
		cpu, memory int
		weight      string
	}{{300, 96, "40"}, {200, 64, "29"}} {
		resize("a", to.cpu, to.memory)
		s.has("two", "a-0/", to.cpu, to.memory)
		s.has("two", "", to.cpu+200, to.memory+32)
		s.files(to.weight, "two", "a-0/cpu.weight")
		s.shows(fmt.Sprintf("%dMi %dMi", to.memory, to.memory+32), "two",
			"{.status.containerStatuses[0].resources.limits.memory} {.status.resources.limits.memory}")
	}
	s.t.Log("a container restarts for its new size, with the out-of-memory score of a Guaranteed pod")
	resize("b", 250, 48)
	s.has("two", "b-1/", 250, 48)
	s.has("two", "", 450, 112)
	s.is("-997", "wherry exec two -c b -- cat /proc/1/oom_score_adj")
	s.t.Log("a limit below the usage waits, and kills nothing")
	s.run("wherry exec two -c a -- busybox dd if=/dev/zero of=/dev/shm/used bs=1M count=28")
	resize("a", 200, 24)
	s.shows("below current usage", "two", `{.status.conditions[?(@.type=="PodResizeInProgress")].message}`)
	s.has("two", "a-0/", 200, 64)
	s.run("wherry exec two -c a -- busybox rm /dev/shm/used")
	s.has("two", "a-0/", 200, 24)
	s.shows("0 1", "two", "{.status.containerStatuses[*].restartCount}")
}

func resizePodLevel(s sizer) {
	s.t.Log("pod-level limits are those of containers without their own")
	for _, run := range []string{"", "a-0/", "b-0/"} {
		s.has("whole", run, 300, 48)
	}
	s.t.Log("a whole pod shrinks in place")
	s.resize("whole", size(250, 48))
	s.has("whole", "", 250, 48)
	s.has("whole", "b-0/", 250, 48)
	s.t.Log("a whole pod grows with its volume in memory, and one container restarts")
	s.resize("whole", size(320, 64))
	s.has("whole", "a-0/", 320, 64)
	s.has("whole", "b-1/", 320, 64)
	s.shows("64Mi 320m", "whole", "{.status.resources.limits.memory} {.status.allocatedResources.cpu}")
	s.is(" 65536 ", "wherry exec whole -c a -- busybox df -k /memory")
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
