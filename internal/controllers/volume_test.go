package controllers_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const (
	pvcs = "persistentvolumeclaims"
	pvs  = "persistentvolumes"
)

// claim creates a claim of 1 GiB; more is YAML of its spec.
func (c *cluster) claim(name, more string) *corev1.PersistentVolumeClaim {
	c.t.Helper()
	return c.make(&corev1.PersistentVolumeClaim{}, fmt.Sprintf(`{metadata: {name: %s, namespace: default},
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, %s}}`, name, more)).(*corev1.PersistentVolumeClaim)
}

// user creates a pod that uses a claim.
func (c *cluster) user(name, claim string) {
	c.t.Helper()
	c.make(&corev1.Pod{}, fmt.Sprintf(`{metadata: {name: %s, namespace: default}, spec: {containers: [{name: c, image: i}],
volumes: [{name: data, persistentVolumeClaim: {claimName: %s}}]}}`, name, claim))
}

// phase waits until a pod, claim or volume is in a phase.
func (c *cluster) phase(resource, name, want string) {
	c.t.Helper()
	testkit.Eventually(c.t, patience, func() error {
		got := ""
		switch resource {
		case pvs:
			v, err := get[*corev1.PersistentVolume](c, pvs, "", name)
			if err != nil {
				return err
			}
			got = string(v.Status.Phase)
		case pvcs:
			v, err := get[*corev1.PersistentVolumeClaim](c, pvcs, "default", name)
			if err != nil {
				return err
			}
			got = string(v.Status.Phase)
		default:
			p, err := get[*corev1.Pod](c, "pods", "default", name)
			if err != nil {
				return err
			}
			got = string(p.Status.Phase)
		}
		if got != want {
			return fmt.Errorf("%s %s is %s, want %s", resource, name, got, want)
		}
		return nil
	})
}

// event waits for an Event about an object whose message starts with the text.
func (c *cluster) event(about, reason, message string) {
	c.t.Helper()
	testkit.Eventually(c.t, patience, func() error {
		var all []string
		for _, e := range list[*corev1.Event](c, "events", "") {
			if e.InvolvedObject.Name != about {
				continue
			}
			if e.Reason == reason && strings.HasPrefix(e.Message, message) {
				return nil
			}
			all = append(all, e.Reason+": "+e.Message)
		}
		return fmt.Errorf("no Event %s about %s: %q", reason, about, all)
	})
}

func (c *cluster) gone(resource, namespace, name string) {
	c.t.Helper()
	testkit.Eventually(c.t, patience, func() error {
		if _, ok := c.store.Mem().Snapshot().Get(api.Key{Resource: resource, Namespace: namespace, Name: name}); ok {
			return fmt.Errorf("%s %s still exists", resource, name)
		}
		return nil
	})
}

// TestLocalVolume follows a claim of the default class from its creation to the deletion of its volume.
func TestLocalVolume(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	c.node("n1")
	uid := c.claim("data", "").UID
	c.event("data", "WaitForFirstConsumer", "waiting for first consumer to be created before binding")
	c.user("db", "data")
	c.phase("pods", "db", "Running")
	c.phase(pvcs, "data", "Bound")
	name := "pvc-" + string(uid)
	v := must(get[*corev1.PersistentVolume](c, pvs, "", name))
	node := v.Spec.NodeAffinity.Required.NodeSelectorTerms[0].MatchExpressions[0].Values[0]
	if v.Status.Phase != corev1.VolumeBound || v.Spec.CSI.Driver != "local.wherry.dev" || v.Spec.CSI.VolumeHandle != name ||
		node != "n1" || v.Spec.Capacity.Storage().String() != "1Gi" {
		t.Errorf("the volume is %+v", v)
	}
	c.delete("pods", "default", "db")
	c.delete(pvcs, "default", "data")
	c.gone(pvcs, "default", "data")
	testkit.Eventually(t, patience, func() error { // the node has not removed the data yet
		v, err := get[*corev1.PersistentVolume](c, pvs, "", name)
		if err == nil && v.DeletionTimestamp == nil {
			err = fmt.Errorf("the volume is not being deleted")
		}
		return err
	})
	c.delete("nodes", "", "n1")
	c.gone(pvs, "", name)
}

// TestClaimsInUse checks that a deleted claim stays while a pod uses it, and a deleted volume while it is bound,
// and that the deletion reports what it waits for.
func TestClaimsInUse(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	c.node("n1")
	name := "pvc-" + string(c.claim("data", "").UID)
	c.user("db", "data")
	c.phase("pods", "db", "Running")
	claim := api.Target{Version: "v1", Resource: pvcs, Namespace: "default", Name: "data"}
	d, err := c.api.Delete(t.Context(), testcluster.Admin, claim, metav1.DeleteOptions{})
	if err != nil || d.Gone || len(d.Warnings) != 1 || !strings.HasSuffix(d.Warnings[0], "when these pods are gone: db") {
		t.Errorf("the delete of a claim in use: %+v, %v", d, err)
	}
	c.delete(pvs, "", name)
	c.event("data", "ClaimInUse", "the claim is removed when these pods are gone: db")
	must(get[*corev1.PersistentVolume](c, pvs, "", name))
	c.delete("pods", "default", "db")
	c.gone(pvcs, "default", "data")
	c.delete("nodes", "", "n1")
	c.gone(pvs, "", name)
}

// TestClaimGrows checks the control plane's part of a growing claim.
func TestClaimGrows(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	c.node("n1")
	name := "pvc-" + string(c.claim("data", "").UID)
	resize := func(size string) error {
		claim := must(get[*corev1.PersistentVolumeClaim](c, pvcs, "default", "data")).DeepCopy()
		claim.ResourceVersion = ""
		claim.Spec.Resources.Requests[corev1.ResourceStorage] = qty(size)
		_, err := c.admin.Update(t.Context(), claim)
		return err
	}
	await := func(size string, conditions int) {
		t.Helper()
		testkit.Eventually(t, patience, func() error {
			v := must(get[*corev1.PersistentVolume](c, pvs, "", name))
			claim := must(get[*corev1.PersistentVolumeClaim](c, pvcs, "default", "data"))
			if v.Spec.Capacity.Storage().String() != size || len(claim.Status.Conditions) != conditions+1 { // and Unused
				return fmt.Errorf("the volume has %v, and the claim's status is %+v", v.Spec.Capacity, claim.Status)
			}
			return nil
		})
	}
	if err := resize("2Gi"); err == nil {
		t.Error("a claim grew before it was bound")
	}
	c.user("db", "data")
	c.phase(pvcs, "data", "Bound")
	if err := resize("512Mi"); err == nil || !strings.Contains(err.Error(), "field can not be less than status.capacity") {
		t.Errorf("a claim shrank: %v", err)
	}
	if err := resize("3Gi"); err != nil {
		t.Fatal(err)
	}
	await("3Gi", 1)
	if err := resize("1Gi"); err == nil {
		t.Error("a claim was lowered to its size")
	}
	if err := resize("2Gi"); err != nil { // the node has no room for 3 GiB
		t.Fatal(err)
	}
	await("2Gi", 1)
	change(c, "storageclasses.storage.k8s.io", "", "local", func(s *storagev1.StorageClass) { s.AllowVolumeExpansion = nil })
	if err := resize("4Gi"); err == nil || !strings.Contains(err.Error(), "the storageclass that provisions the pvc must support resize") {
		t.Errorf("a claim grew although its class does not allow it: %v", err)
	}
}

// claimConditions waits until a claim has the conditions, such as "Unused=True".
func (c *cluster) claimConditions(name, want string) {
	c.t.Helper()
	testkit.Eventually(c.t, patience, func() error {
		var got []string
		for _, is := range must(get[*corev1.PersistentVolumeClaim](c, pvcs, "default", name)).Status.Conditions {
			got = append(got, string(is.Type)+"="+string(is.Status))
		}
		if strings.Join(got, " ") != want {
			return fmt.Errorf("claim %s has the conditions %s, want %s", name, got, want)
		}
		return nil
	})
}

// TestHandMadeVolume checks the condition Unused, and that the node is asked to grow a volume that its administrator has enlarged.
func TestHandMadeVolume(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.make(&storagev1.StorageClass{},
			`{metadata: {name: disks}, provisioner: kubernetes.io/no-provisioner, allowVolumeExpansion: true}`)
		c.make(&corev1.PersistentVolume{}, `{metadata: {name: disk}, spec: {storageClassName: disks, accessModes: [ReadWriteOnce],
			capacity: {storage: 1Gi}, local: {path: /a},
			nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: a, operator: Exists}]}]}}}}`)
		c.claim("data", "storageClassName: disks")
		c.claimConditions("data", "Unused=True")
		c.user("db", "data")
		c.claimConditions("data", "Unused=False")
		c.delete("pods", "default", "db")
		c.claimConditions("data", "Unused=True")
		change(c, pvcs, "default", "data", func(c *corev1.PersistentVolumeClaim) { c.Spec.Resources.Requests["storage"] = qty("2Gi") })
		c.event("data", "ExternalExpanding", "waiting")
		change(c, pvs, "", "disk", func(v *corev1.PersistentVolume) { v.Spec.Capacity["storage"] = qty("2Gi") })
		c.claimConditions("data", "Unused=True FileSystemResizePending=True")
	})
}

// TestEphemeralVolume checks that the claim of an ephemeral volume lives as long as its pod.
func TestEphemeralVolume(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	c.node("n1")
	const text = `{metadata: {name: %s, namespace: default}, spec: {containers: [{name: c, image: i}], volumes: [{name: data, ephemeral:
{volumeClaimTemplate: {metadata: {labels: {a: b}}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}}]}}`
	c.make(&corev1.Pod{}, fmt.Sprintf(text, "db"))
	c.phase("pods", "db", "Running")
	if claim := must(get[*corev1.PersistentVolumeClaim](c, pvcs, "default", "db-data")); claim.Labels["a"] != "b" {
		t.Errorf("the claim is %+v", claim)
	}
	c.delete("pods", "default", "db")
	c.gone(pvcs, "default", "db-data")
	c.claim("web-data", "")
	c.make(&corev1.Pod{}, fmt.Sprintf(text, "web"))
	c.event("web", "FailedCreate", `create the claim of the ephemeral volume "data": PVC default/web-data was not created for pod`)
}

// TestClaimsThatWait checks that a claim says why it gets no volume, and gets a default class that appears later.
func TestClaimsThatWait(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	c.node("n1")
	change(c, "nodes", "", "n1", func(n *corev1.Node) { n.Annotations = map[string]string{"local.wherry.dev/capacity": "1048576"} })
	c.claim("none", "storageClassName: none")
	c.event("none", "ProvisioningFailed", `storageclass.storage.k8s.io "none" not found`)
	c.claim("static", `storageClassName: ""`)
	c.event("static", "FailedBinding", "no persistent volumes available for this claim and no storage class is set")
	c.make(&corev1.PersistentVolumeClaim{}, `{metadata: {name: shared, namespace: default},
spec: {accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}}`)
	c.event("shared", "ProvisioningFailed", `class "local" does not support access mode ReadWriteMany`)
	c.claim("raw", "volumeMode: Block")
	c.event("raw", "ProvisioningFailed", `class "local" does not support volumeMode Block`)
	c.claim("big", "")
	c.user("db", "big")
	c.event("db", "FailedScheduling", "0/1 nodes are available: 1 node(s) did not have enough free storage.")
	c.event("big", "ProvisioningFailed", "no node has 1Gi of free space for volumes: the most is 1Mi, on n1")

	const isDefault = "storageclass.kubernetes.io/is-default-class"
	mark := func(value string) {
		change(c, "storageclasses.storage.k8s.io", "", "local", func(s *storagev1.StorageClass) { s.Annotations[isDefault] = value })
	}
	mark("false")
	if class := c.claim("later", "").Spec.StorageClassName; class != nil {
		t.Errorf("without a default class, a claim got %s", *class)
	}
	mark("true")
	testkit.Eventually(t, patience, func() error {
		claim := must(get[*corev1.PersistentVolumeClaim](c, pvcs, "default", "later"))
		if class := claim.Spec.StorageClassName; class == nil || *class != "local" {
			return fmt.Errorf("the claim has no class yet")
		}
		return nil
	})
}

// TestStaticVolumes checks which of the existing volumes a claim gets, and the phases when either is deleted.
func TestStaticVolumes(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		for name, spec := range map[string]string{
			"small":  "capacity: {storage: 500Mi}, accessModes: [ReadWriteOnce]",
			"reader": "capacity: {storage: 1Gi}, accessModes: [ReadOnlyMany]",
			"block":  "capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], volumeMode: Block",
			"class":  "capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], storageClassName: other",
			"shared": "capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce, ReadWriteMany]",
			"two":    "capacity: {storage: 2Gi}, accessModes: [ReadWriteOnce]",
			"three":  "capacity: {storage: 3Gi}, accessModes: [ReadWriteOnce]",
			"four":   "capacity: {storage: 4Gi}, accessModes: [ReadWriteOnce]",
		} {
			c.make(&corev1.PersistentVolume{},
				fmt.Sprintf(`{metadata: {name: %s, labels: {is: %[1]s}}, spec: {hostPath: {path: /data}, %s}}`, name, spec))
			c.phase(pvs, name, "Available")
		}
		for _, step := range []struct{ claim, more, want string }{
			{"a", "selector: {matchLabels: {is: four}}", "four"}, {"b", "", "two"}, {"c", "", "three"}, {"d", "", "shared"}, {"e", "", ""},
		} {
			c.claim(step.claim, `storageClassName: "", `+step.more)
			pass(time.Second)
			if got := must(get[*corev1.PersistentVolumeClaim](c, pvcs, "default", step.claim)).Spec.VolumeName; got != step.want {
				t.Errorf("claim %s has the volume %q, want %q", step.claim, got, step.want)
			}
		}
		for _, key := range []api.Key{{Resource: pvcs, Namespace: "default", Name: "a"}, {Resource: pvs, Name: "two"}} {
			if err := c.admin.Delete(t.Context(), key, metav1.DeleteOptions{}); err != nil {
				t.Fatal(err)
			}
		}
		pass(time.Second)
		c.phase(pvs, "four", "Released")
		c.phase(pvcs, "e", "Pending") // the claim must not get the data of another claim
		c.phase(pvs, "two", "Bound")
		change(c, pvs, "", "two", func(v *corev1.PersistentVolume) { v.Finalizers = nil })
		c.phase(pvcs, "b", "Lost")
	})
}

// TestLocalPathClass checks that the default class of k3s is served like the class local, until a class has its name.
func TestLocalPathClass(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	c.node("n1")
	name := "pvc-" + string(c.claim("data", "storageClassName: local-path").UID)
	c.user("db", "data")
	c.phase("pods", "db", "Running")
	c.phase(pvcs, "data", "Bound")
	v := must(get[*corev1.PersistentVolume](c, pvs, "", name))
	if v.Spec.StorageClassName != "local-path" || claims.LocalNode(v) != "n1" || v.Spec.PersistentVolumeReclaimPolicy != "Delete" {
		t.Errorf("the volume is %+v", v.Spec)
	}
	change(c, pvcs, "default", "data", func(c *corev1.PersistentVolumeClaim) {
		c.Spec.Resources.Requests[corev1.ResourceStorage] = qty("2Gi")
	})
	c.make(&storagev1.StorageClass{}, `{metadata: {name: local-path}, provisioner: rancher.io/local-path}`)
	c.claim("later", "storageClassName: local-path")
	c.event("later", "ExternalProvisioning", "Waiting for a volume to be created either by the external provisioner 'rancher.io")
}

// TestDeletionWarns checks that a delete warns if the data cannot be brought back, and only then.
func TestDeletionWarns(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	c.node("n1")
	name := "pvc-" + string(c.claim("data", "").UID)
	c.user("db", "data")
	c.phase(pvcs, "data", "Bound")
	warns := func(want bool) {
		t.Helper()
		dry := metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}}
		check := func(what string, warnings []string, err error) {
			t.Helper()
			if err != nil || strings.Contains(strings.Join(warnings, " "), "cannot be undone") != want {
				t.Errorf("the delete of %s warns of %q, %v", what, warnings, err)
			}
		}
		all := api.Target{Version: "v1", Resource: pvcs, Namespace: "default"}
		page, err := c.api.DeleteCollection(t.Context(), testcluster.Admin, all, api.ListOptions{}, dry)
		check("all claims", must(page, err).Warnings, err)
		for _, target := range []api.Target{
			{Version: "v1", Resource: pvcs, Namespace: "default", Name: "data"}, {Version: "v1", Resource: pvs, Name: name},
		} {
			d, err := c.api.Delete(t.Context(), testcluster.Admin, target, dry)
			check(target.Resource, d.Warnings, err)
		}
	}
	warns(false)
	change(c, "nodes", "", "n1", func(n *corev1.Node) { metav1.SetMetaDataAnnotation(&n.ObjectMeta, claims.NoTrash, "its disk is full") })
	warns(true)
	change(c, pvs, "", name, func(v *corev1.PersistentVolume) { v.Spec.PersistentVolumeReclaimPolicy = "Retain" })
	warns(false)

	c.make(&corev1.Namespace{}, `{metadata: {name: shop}}`)
	c.make(&corev1.PersistentVolume{}, `{metadata: {name: nas, annotations: {pv.kubernetes.io/provisioned-by: nas.example}},
spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], persistentVolumeReclaimPolicy: Delete,
csi: {driver: nas.example, volumeHandle: a}, claimRef: {namespace: shop, name: orders}}}`)
	c.make(&corev1.PersistentVolumeClaim{}, `{metadata: {name: orders, namespace: shop},
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, volumeName: nas}}`)
	d, err := c.api.Delete(t.Context(), testcluster.Admin, api.Target{Version: "v1", Resource: "namespaces", Name: "shop"},
		metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}})
	if err != nil || len(d.Warnings) != 1 || !strings.Contains(d.Warnings[0], `claim "orders" cannot be undone`) {
		t.Errorf("the delete of a namespace warns of %q, %v", d.Warnings, err)
	}
}

// A deleted VolumeAttributesClass stays while a volume or a claim names it.
func TestAttributesClassesInUse(t *testing.T) {
	const classes = "volumeattributesclasses.storage.k8s.io"
	c := newCluster(t, nil)
	class := func(name string) {
		c.make(&storagev1.VolumeAttributesClass{}, "{metadata: {name: "+name+"}, driverName: example.com, parameters: {iops: many}}")
		c.delete(classes, "", name)
	}
	c.claim("data", "volumeAttributesClassName: of-claim")
	c.make(&corev1.PersistentVolume{}, `{metadata: {name: disk}, spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce],
volumeAttributesClassName: of-volume, csi: {driver: example.com, volumeHandle: a}}}`)
	class("of-claim")
	class("of-volume")
	class("unused")
	c.gone(classes, "", "unused") // the controller has seen the other classes before
	if left := list[*storagev1.VolumeAttributesClass](c, classes, ""); len(left) != 2 {
		t.Fatalf("the classes %v are left, want those of the claim and the volume", left)
	}
	c.delete(pvcs, "default", "data")
	c.gone(classes, "", "of-claim")
	c.delete(pvs, "", "disk")
	c.gone(classes, "", "of-volume")
}

// A claim gets the size of the file system if a driver has grown only the volume's disk. The resizer then has the node grow it.
func TestClaimOfAHalfGrownVolume(t *testing.T) {
	c := newCluster(t, nil)
	c.make(&corev1.PersistentVolume{}, `{metadata: {name: disk, annotations: {volume.alpha.kubernetes.io/pre-resize-capacity: 1Gi}},
spec: {capacity: {storage: 2Gi}, accessModes: [ReadWriteOnce], csi: {driver: example.com, volumeHandle: a}}}`)
	c.claim("data", `storageClassName: ""`)
	c.phase(pvcs, "data", "Bound")
	if got := must(get[*corev1.PersistentVolumeClaim](c, pvcs, "default", "data")).Status.Capacity.Storage(); got.String() != "1Gi" {
		t.Errorf("the claim has the capacity %s, want 1Gi", got)
	}
}
