package isolated

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// TestPressure fills the small disks of three nodes at the same time, each in another way. Each node has a pod with a claim,
// which must neither be evicted nor lose its data.
func TestPressure(t *testing.T) {
	t.Parallel()
	bed := harness.NewBedWith(t, testbed.Options{
		Name: "pressure", Members: 1, Nodes: 3, Disk: 256 << 20, NodeConfig: "pressure-hold: 1s\npod-max-pids: 64\n",
	})
	harness.WithBusybox(t, bed)
	var nodes sync.WaitGroup
	defer nodes.Wait()
	for node, fill := range map[string]func(pressured){"n1": filledByPods, "n2": filledByImages, "n3": filledByHost} {
		nodes.Go(func() {
			t.Run(node, func(t *testing.T) {
				n := pressured{&harness.Cluster{T: t, Bed: bed}, node}
				witness := "witness-" + node
				n.apply(fmt.Sprintf("{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s}, "+
					"spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}}\n---\n", witness) +
					harness.PodYAML(witness, "", harness.BusyboxImage, "command: [sh, -c, 'echo kept >/data/file; sleep 100000']",
						"volumeMounts: [{name: data, mountPath: /data}]", "spec.nodeSelector: {kubernetes.io/hostname: "+node+"}",
						"spec.volumes: [{name: data, persistentVolumeClaim: {claimName: "+witness+"}}]"))
				n.Has(witness, "kept")
				fill(n)
				n.shows("node/"+node, `{.status.conditions[?(@.type=="DiskPressure")].status}`, "False")
				n.apply(harness.PodYAML("after-"+node, "", harness.BusyboxImage, "command: ['true']", "spec.restartPolicy: Never",
					"spec.nodeSelector: {kubernetes.io/hostname: "+node+"}"))
				n.shows("pod/after-"+node, "{.status.phase}", "Succeeded")
				n.shows("pod/"+witness, "{.status.phase} {.status.containerStatuses[0].restartCount}", "Running 0")
				n.Has(witness, "kept")
			})
		})
	}
}

// pressured is a node with a small disk.
type pressured struct {
	*harness.Cluster
	node string
}

func (n pressured) apply(manifests string) {
	n.Helper()
	n.Wherry(manifests, "apply", "-f", "-")
}

func (n pressured) shows(object, jsonpath, want string) {
	n.Helper()
	n.Says(testbed.Client, want, "wherry", "get", object, "-o", "jsonpath="+jsonpath)
}

// leave makes a file of the host take all but so many MiB of the disk. DiskPressure begins at about 22 MiB.
func (n pressured) leave(mib int) {
	n.Helper()
	const free = "$(stat -f -c '%a * %S' /var)"
	n.On(n.node, "", "sh", "-c", fmt.Sprintf("sync -f /var; fallocate -l $((%s - %d)) /var/filler", free, mib<<20))
}

// filledByPods fills the disk to the last byte with a log, with an emptyDir, and with a deleted file that is still open.
func filledByPods(n pressured) {
	n.leave(36) // a log has at most 50 MiB
	const outcome = `{.status.phase} {.status.reason} {.status.conditions[?(@.type=="DisruptionTarget")].reason} {.status.message}`
	for _, pod := range [][2]string{
		{"log", "yes $(seq -s - 999) | head -c 45000000"},
		{"emptydir", "cat /dev/zero >/tmp/file"},
		{"deleted", "exec 3>/file; rm /file; cat /dev/zero >&3"},
	} {
		n.apply(harness.PodYAML(pod[0], n.node, harness.BusyboxImage, "command: [sh, -c, '"+pod[1]+"; sleep 100000']",
			"volumeMounts: [{name: tmp, mountPath: /tmp}]", "spec.volumes: [{name: tmp, emptyDir: {}}]"))
		n.shows("pod/"+pod[0], outcome, "Failed Evicted TerminationByKubelet The node was low on resource: ephemeral-storage.")
		n.Says(n.node, "freed", "sh", "-c", "[ $(($(stat -f -c '%a * 10 - %b' /var))) -ge 0 ] && echo freed")
	}
}

// filledByImages pulls two images, and leaves them unused. Only the older one has to go.
func filledByImages(n pressured) {
	registry := testimage.NewRegistry()
	stop, err := harness.ServeRegistry(n.Context(), n.Bed, registry)
	if err != nil {
		n.Fatal(err)
	}
	defer stop()
	for i, name := range []string{"older", "newer"} {
		spec, err := testimage.BusyboxSpec()
		if err != nil {
			n.Fatal(err)
		}
		body := make([]byte, 20<<20)
		_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(body) // never fails
		spec.Layers, spec.Plain = append(spec.Layers, testimage.Layer{{Name: "ballast", Body: body}}), true
		image, err := testimage.Build(spec)
		if err == nil {
			err = registry.Push(name+":1", image)
		}
		if err != nil {
			n.Fatal(err)
		}
		n.apply(harness.PodYAML(name, n.node, harness.RegistryHost+"/"+name+":1", "command: ['true']", "spec.restartPolicy: Never"))
		n.shows("pod/"+name, "{.status.phase}", "Succeeded")
		n.On(testbed.Client, "", "wherry", "delete", "pod", name)
	}
	n.leave(15)
	harness.Eventually(n, func() error {
		out, err := n.Try(testbed.Client, "", "wherry", "get", "node", n.node, "-o", "jsonpath={.status.images}")
		if err == nil && (strings.Contains(out, "older") || !strings.Contains(out, "newer") ||
			!strings.Contains(out, harness.BusyboxImage)) {
			err = fmt.Errorf("the node has the images %s", out)
		}
		return err
	})
}

// filledByHost checks that the node names the cause. Meanwhile a pod starts processes until the kernel refuses.
func filledByHost(n pressured) {
	n.apply(harness.PodYAML("forks", n.node, harness.BusyboxImage,
		`command: [sh, -c, '(for i in $(seq 100); do sleep 100000 & done); exec sleep 100000']`))
	n.shows("pod/forks", "{.status.containerStatuses[0].containerID}", "wherry://")
	n.leave(5)
	n.shows("node/"+n.node, `{.status.conditions[?(@.type=="DiskPressure")].message}`, "MiB by other files of the machine")
	n.shows("node/"+n.node, "{.spec.taints}", "node.kubernetes.io/disk-pressure")
	n.Says(testbed.Client, "no eviction would help", "wherry", "get", "events",
		"--field-selector=reason=ReclaimFailed,involvedObject.name="+n.node)
	n.shows("pod/forks", "{.status.reason} {.status.message}", "Evicted Pod exceeded its limit of 64 processes and threads.")
	n.On(n.node, "", "rm", "/var/filler")
}
