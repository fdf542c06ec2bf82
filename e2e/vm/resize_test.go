package vm

import (
	"fmt"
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

// cgroupOf returns a script that prints files of a pod's cgroup in one line. The file of a container is NAME-RESTARTS/FILE.
func cgroupOf(pod string, files ...string) string {
	return fmt.Sprintf(`cd $(find /sys/fs/cgroup -type d -name "*$(wherry get pod %s -o 'jsonpath={.metadata.uid}')*" -prune) &&
echo =$(cat %s).`, pod, strings.Join(files, " "))
}

// TestResources covers each way to set and change a pod's resources once, with cgroup v2.
func TestResources(t *testing.T) {
	m := newLAN(t).machines(1)[0]
	m.run("echo 4 >/sys/kernel/mm/hugepages/hugepages-2048kB/nr_hugepages")
	cluster(m, m)
	const restarts = `resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}], `
	m.apply(podWith("two", `containers: [`+sleeps("a", size(100, 32))+`, `+sleeps("b", restarts+size(50, 16))+`]`) +
		podWith("whole", size(100, 48)+`, containers: [`+sleeps("a", "")+`, `+sleeps("b", restarts+"tty: false")+`]`) +
		podWith("init", `initContainers: [`+sleeps("a", size(100, 32))+`], containers: [`+sleeps("b", size(10, 16))+`]`) +
		podWith("huge", `volumes: [{name: v, emptyDir: {medium: HugePages}}], containers: [`+
			sleeps("a", `volumeMounts: [{name: v, mountPath: /huge}], resources: {limits: {memory: 32Mi, hugepages-2Mi: 4Mi}}`)+`]`))

	resize := func(pod, spec string) {
		t.Helper()
		m.run(fmt.Sprintf(`wherry patch pod %s --subresource=resize -p '{"spec": {%s}}'`, pod, spec))
	}
	one := func(list, name, resources string) string {
		return fmt.Sprintf(`%q: [{"name": %q, %s}]`, list, name, resources)
	}
	get := func(pod, path string) string { return "wherry get pod " + pod + " -o 'jsonpath=" + path + ".'" }
	condition := func(pod, name, field string) string {
		return get(pod, fmt.Sprintf(`{.status.conditions[?(@.type==%q)].%s}`, name, field))
	}
	// has waits for the limits of a pod or of one of its containers, such as "a-0/".
	has := func(pod, run string, cpu, memory int) {
		t.Helper()
		m.is(fmt.Sprintf("=%d 100000 %d.", cpu*100, memory<<20), cgroupOf(pod, run+"cpu.max", run+"memory.max"))
	}

	t.Log("the pod's limits are the sum of its containers' limits")
	has("two", "", 150, 48)
	has("two", "b-0/", 50, 16)
	t.Log("a container grows and shrinks in place")
	for _, to := range [][2]int{{200, 64}, {60, 24}} {
		resize("two", one("containers", "a", size(to[0], to[1])))
		has("two", "a-0/", to[0], to[1])
		has("two", "", to[0]+50, to[1]+16)
		m.is(fmt.Sprintf("%dMi.", to[1]), get("two", "{.status.containerStatuses[0].resources.limits.memory}"))
	}
	m.is("=6.", cgroupOf("two", "a-0/cpu.weight"))
	t.Log("a container restarts for its new size")
	resize("two", one("containers", "b", size(200, 64)))
	has("two", "b-1/", 200, 64)
	has("two", "", 260, 88)
	t.Log("a limit below the usage waits, and kills nothing")
	m.run("wherry exec two -c a -- sh -c 'busybox dd if=/dev/zero of=/dev/shm/used bs=1M count=14'")
	resize("two", one("containers", "a", size(60, 10)))
	m.is("below current usage", condition("two", "PodResizeInProgress", "message"))
	has("two", "a-0/", 60, 24)
	m.run("wherry exec two -c a -- busybox rm /dev/shm/used")
	has("two", "a-0/", 60, 10)

	t.Log("pod-level limits are those of containers without their own")
	has("whole", "", 100, 48)
	has("whole", "a-0/", 100, 48)
	has("whole", "b-0/", 100, 48)
	t.Log("a whole pod shrinks in place")
	resize("whole", size(50, 48))
	has("whole", "", 50, 48)
	has("whole", "b-0/", 50, 48)
	t.Log("a whole pod grows, and one container restarts")
	resize("whole", size(120, 64))
	has("whole", "a-0/", 120, 64)
	has("whole", "b-1/", 120, 64)
	m.is("64Mi 120m.", get("whole", "{.status.resources.limits.memory} {.status.allocatedResources.cpu}"))

	t.Log("an init container grows")
	has("init", "a-0/", 100, 32)
	resize("init", one("initContainers", "a", size(150, 40)))
	has("init", "a-0/", 150, 40)
	has("init", "", 150, 40)

	t.Log("a resize waits for room, also over a restart of noded")
	var cpus int
	if _, err := fmt.Sscan(m.run("nproc"), &cpus); err != nil {
		t.Fatal(err)
	}
	resize("whole", size(cpus*1000-300, 64))
	m.is("Deferred", condition("whole", "PodResizePending", "reason"))
	m.run("systemctl restart noded")
	has("whole", "", 120, 64)
	m.run("wherry delete pod two")
	has("whole", "", cpus*1000-300, 64)
	has("whole", "b-1/", cpus*1000-300, 64)

	t.Log("only a pod that requests huge pages gets some")
	m.is("8Mi.", "wherry get node "+m.name+" -o 'jsonpath={.status.allocatable.hugepages-2Mi}.'")
	m.is("=4194304 4194304.", cgroupOf("huge", "hugetlb.2MB.max", "a-0/hugetlb.2MB.max"))
	m.is("=0.", cgroupOf("whole", "hugetlb.2MB.max"))
	m.run("wherry exec huge -- busybox fallocate -l 4194304 /huge/a")
	if out, err := m.try("wherry exec huge -- busybox fallocate -l 2097152 /huge/b"); err == nil {
		t.Errorf("the pod got more huge pages than its limit: %s", out)
	}
}
