package controllers_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/testkit"
)

// attached waits until volumes are attached to these nodes.
func (c *cluster) attached(want ...string) {
	c.t.Helper()
	testkit.Eventually(c.t, patience, func() error {
		var nodes []string
		for _, a := range list[*storagev1.VolumeAttachment](c, "volumeattachments.storage.k8s.io", "") {
			nodes = append(nodes, a.Spec.NodeName)
		}
		if got := strings.Join(nodes, " "); got != strings.Join(want, " ") {
			return fmt.Errorf("attached to %q, want %q", got, want)
		}
		return nil
	})
}

const diskInUse = "kubernetes.io/csi/csi.test^h"

// disk creates a volume and its claim. All such volumes have the same handle.
func (c *cluster) disk(name string) {
	c.t.Helper()
	c.make(&corev1.PersistentVolume{}, `{metadata: {name: `+name+`}, spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce],
csi: {driver: csi.test, volumeHandle: h}}}`)
	c.claim(name, `storageClassName: "", volumeName: `+name)
	c.phase(pvcs, name, "Bound")
}

func (c *cluster) diskUser(name, node, disk string) {
	c.t.Helper()
	c.make(&corev1.Pod{}, fmt.Sprintf(`{metadata: {name: %s, namespace: default},
spec: {nodeName: %s, containers: [{name: c, image: i}],
 volumes: [{name: data, persistentVolumeClaim: {claimName: %s}}]}}`, name, node, disk))
}

// inUse sets the volumes that a node has mounted.
func (c *cluster) inUse(node string, names ...corev1.UniqueVolumeName) {
	c.t.Helper()
	n := must(get[*corev1.Node](c, "nodes", "", node)).DeepCopy()
	n.Status.VolumesInUse = names
	n.ResourceVersion = ""
	must(c.admin.UpdateStatus(c.t.Context(), n))
}

// TestAttachments follows a volume that one node at a time can use. It is detached only after the node has unmounted it.
func TestAttachments(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	c.node("n1")
	c.node("n2")
	c.disk("disk")
	c.diskUser("a", "n1", "disk")
	c.attached("n1")
	c.inUse("n1", diskInUse)
	c.diskUser("b", "n2", "disk")
	c.event("b", "FailedAttachVolume", `Multi-Attach error for volume "disk" Volume is already used by pod(s) a`)
	c.delete("pods", "default", "a")
	c.event("b", "FailedAttachVolume", `Multi-Attach error for volume "disk" Volume is already exclusively attached to one node`)
	c.attached("n1")
	c.inUse("n1")
	c.attached("n2")
}

// Two volumes with one handle share an attachment, so the disk is never attached to two nodes.
func TestVolumesWithOneHandle(t *testing.T) {
	c := newCluster(t, nil)
	c.node("n1")
	c.node("n2")
	c.disk("disk")
	c.disk("twin")
	c.diskUser("a", "n1", "disk")
	c.attached("n1")
	c.diskUser("b", "n2", "twin")
	c.event("b", "FailedAttachVolume", `Multi-Attach error for volume "twin"`)
	c.delete("pods", "default", "a")
	c.attached("n2")
}

// An attachment outlives its volume only until the node has unmounted the disk.
func TestAttachmentOfADeletedVolume(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.node("n1")
		c.disk("disk")
		c.diskUser("a", "n1", "disk")
		c.attached("n1")
		c.inUse("n1", diskInUse)
		c.delete("pods", "default", "a")
		c.delete(pvcs, "default", "disk")
		c.delete(pvs, "", "disk")
		c.gone(pvs, "", "disk")
		pass(time.Minute)
		c.attached("n1")
		c.inUse("n1")
		c.attached()
	})
}

// A driver may still expect the attachment of a pod that is starting, so the attachment lasts until the pod runs.
func TestDriverStopsAttaching(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.register("n1") // without a simulated node, which would start the pod
		c.disk("disk")
		c.diskUser("a", "n1", "disk")
		c.attached("n1")
		c.make(&storagev1.CSIDriver{}, `{metadata: {name: csi.test}, spec: {attachRequired: false}}`)
		pass(10 * time.Second)
		c.attached("n1")

		pod := must(get[*corev1.Pod](c, "pods", "default", "a")).DeepCopy()
		pod.Status.Phase = corev1.PodRunning
		must(c.admin.UpdateStatus(t.Context(), pod))
		c.attached()

		c.diskUser("b", "n1", "disk")
		pass(10 * time.Second)
		c.attached()
	})
}

// The pods of every volume with the handle keep an attachment, also before the node has mounted the disk.
func TestTwinKeepsAnAttachment(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.node("n1")
		c.disk("disk")
		c.disk("twin")
		c.diskUser("a", "n1", "disk")
		c.attached("n1")
		c.diskUser("b", "n1", "twin")
		uid := func() types.UID {
			return list[*storagev1.VolumeAttachment](c, "volumeattachments.storage.k8s.io", "")[0].UID
		}
		before := uid()
		c.delete("pods", "default", "a")
		pass(time.Minute)
		if uid() != before {
			t.Error("the disk was detached while a pod needed it")
		}
		c.delete("pods", "default", "b")
		c.attached()
	})
}
