package controllers_test

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// withRoom adds the node n1 with 10Gi for volumes.
func (c *cluster) withRoom() {
	c.t.Helper()
	c.node("n1")
	change(c, "nodes", "", "n1", func(n *corev1.Node) { n.Annotations = map[string]string{claims.LocalCapacity: fmt.Sprint(10 << 30)} })
}

func TestRefusedGrowthTakesNoSpace(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.withRoom()
		name := "pvc-" + string(c.claim("typo", "").UID)
		c.user("typo", "typo")
		c.phase("pods", "typo", "Running")
		c.phase(pvcs, "typo", "Bound") // only then can the claim grow
		for _, step := range []struct{ request, want string }{{"900Ti", "1Gi"}, {"1e30", "1Gi"}, {"2Gi", "2Gi"}, {"11Gi", "2Gi"}} {
			change(c, pvcs, "default", "typo", func(claim *corev1.PersistentVolumeClaim) {
				claim.Spec.Resources.Requests[corev1.ResourceStorage] = qty(step.request)
			})
			pass(time.Second)
			if got := must(get[*corev1.PersistentVolume](c, pvs, "", name)).Spec.Capacity.Storage().String(); got != step.want {
				t.Fatalf("after a request for %s, the volume has %s, want %s", step.request, got, step.want)
			}
		}
		c.event("typo", "VolumeResizeFailed", "node n1 has only 9Gi of free space for volumes, and 921599Gi are needed: "+
			"free space on the node, or lower spec.resources.requests.storage to 1025Mi")
		c.claim("next", "")
		c.user("next", "next")
		c.phase("pods", "next", "Running")
		change(c, "nodes", "", "n1", func(n *corev1.Node) { n.Annotations[claims.LocalCapacity] = fmt.Sprint(20 << 30) })
		pass(31 * time.Second)
		if got := must(get[*corev1.PersistentVolume](c, pvs, "", name)).Spec.Capacity.Storage().String(); got != "11Gi" {
			t.Errorf("with more space on the node, the volume has %s", got)
		}
	})
}

func TestHandWrittenSelectedNodeTakesNoSpace(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.withRoom()
		// The pods come first: a claim without a pod loses the annotation at once, whatever its size.
		c.user("used", "used")
		c.user("overflow", "overflow")
		for name, size := range map[string]string{"huge": "1Pi", "all": "10Gi", "used": "1Pi", "overflow": "1e30"} {
			c.make(&corev1.PersistentVolumeClaim{}, fmt.Sprintf(`{metadata: {name: %s, namespace: default, annotations: {%s: n1}},
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: %q}}}}`, name, claims.SelectedNode, size))
		}
		pass(time.Second)
		if all := list[*corev1.PersistentVolume](c, pvs, ""); len(all) > 0 {
			t.Fatalf("%d volumes were created", len(all))
		}
		c.claim("next", "")
		c.user("next", "next")
		c.phase("pods", "next", "Running")
	})
}

func TestClaimOfPodWithNodeName(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.withRoom()
		c.node("n2")
		for name, provisioner := range map[string]string{"fixed": claims.NoProvisioner, "nas": "nas.example.com"} {
			c.make(&storagev1.StorageClass{},
				fmt.Sprintf(`{metadata: {name: %s}, provisioner: %s, volumeBindingMode: WaitForFirstConsumer}`, name, provisioner))
		}
		for _, node := range []string{"n1", "n2"} {
			c.make(&corev1.PersistentVolume{}, fmt.Sprintf(`{metadata: {name: disk-%s}, spec: {storageClassName: fixed, local: {path: /d},
capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions:
[{key: kubernetes.io/hostname, operator: In, values: [%[1]s]}]}]}}}}`, node))
		}
		for _, class := range []string{"local", "fixed", "nas"} {
			c.claim(class, "storageClassName: "+class)
			pass(time.Second)
			c.make(&corev1.Pod{}, fmt.Sprintf(`{metadata: {name: %s, namespace: default}, spec: {nodeName: n2,
containers: [{name: c, image: i}], volumes: [{name: data, persistentVolumeClaim: {claimName: %[1]s}}]}}`, class))
		}
		pass(time.Second)
		claim := func(name string) *corev1.PersistentVolumeClaim {
			return must(get[*corev1.PersistentVolumeClaim](c, pvcs, "default", name))
		}
		if v, err := get[*corev1.PersistentVolume](c, pvs, "", claim("local").Spec.VolumeName); err != nil || claims.Home(v) != "n2" {
			t.Fatalf("the local volume is %+v, %v", v, err)
		}
		if got := claim("fixed").Spec.VolumeName; got != "disk-n2" {
			t.Errorf("the claim for an existing volume has %q", got)
		}
		selected := func(when, want string) {
			t.Helper()
			if got := claim("nas").Annotations[claims.SelectedNode]; got != want {
				t.Errorf("%s, the driver is asked for node %q, want %q", when, got, want)
			}
		}
		selected("at first", "n2")
		change(c, pvcs, "default", "nas", func(c *corev1.PersistentVolumeClaim) { delete(c.Annotations, claims.SelectedNode) })
		pass(time.Second)
		selected("after its failure", "")
		pass(31 * time.Second)
		selected("later", "n2")
	})
}

// keepDeleted lets n1 report protected data of a namespace.
func (c *cluster) keepDeleted(namespace string, bytes int64) {
	c.t.Helper()
	change(c, "nodes", "", "n1", func(n *corev1.Node) {
		data := []claims.UnclaimedData{{Volume: "old", Namespace: namespace, Held: bytes}}
		metav1.SetMetaDataAnnotation(&n.ObjectMeta, claims.UnclaimedAnnotation, claims.FormatUnclaimed(data))
	})
}

func TestProtectedDataCountAgainstTheQuota(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.withRoom()
		c.make(&corev1.ResourceQuota{}, `{metadata: {name: disk, namespace: default}, spec: {hard: {requests.storage: 4Gi}}}`)
		c.keepDeleted("default", 3<<30)
		c.claim("fits", "")
		c.user("fits", "fits")
		c.phase(pvcs, "fits", "Bound")

		c.claim("scheduled", "")
		c.claim("pinned", "")
		pass(time.Second)
		c.user("scheduled", "scheduled")
		c.make(&corev1.Pod{}, `{metadata: {name: pinned, namespace: default}, spec: {nodeName: n1,
containers: [{name: c, image: i}], volumes: [{name: data, persistentVolumeClaim: {claimName: pinned}}]}}`)
		change(c, pvcs, "default", "fits", func(claim *corev1.PersistentVolumeClaim) {
			claim.Spec.Resources.Requests[corev1.ResourceStorage] = qty("2Gi")
		})
		c.event("scheduled", "FailedScheduling", "0/1 nodes are available: 1 node(s) keep recently deleted data")
		c.event("pinned", "ProvisioningFailed", "quota disk would be exceeded on node n1")
		c.event("fits", "VolumeResizeFailed", "quota disk would be exceeded on node n1")

		c.keepDeleted("other", 3<<30)
		c.phase(pvcs, "scheduled", "Bound")
		c.phase(pvcs, "pinned", "Bound")
	})
}

// TestUndeletedVolumeKeepsItsSize lets a tool create the claim again, with a request that the node could never meet.
func TestUndeletedVolumeKeepsItsSize(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.withRoom()
		c.make(&corev1.PersistentVolumeClaim{}, `{metadata: {name: data, namespace: default},
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 900Gi}}}}`)
		c.make(&corev1.PersistentVolume{}, `{metadata: {name: old, annotations: {local.wherry.dev/transfer:
'{"id":"a","kind":"Undelete","state":"Claiming","claim":{"spec":{}}}'}}, spec: {storageClassName: local, capacity: {storage: 32Mi},
accessModes: [ReadWriteOnce], csi: {driver: local.wherry.dev, volumeHandle: old}, claimRef: {namespace: default, name: data},
nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [n1]}]}]}}}}`)
		c.event("data", "VolumeResizeFailed", "node n1 has only")
		change(c, pvcs, "default", "data", func(claim *corev1.PersistentVolumeClaim) {
			claim.Spec.Resources.Requests[corev1.ResourceStorage] = qty("33Mi")
		})
		pass(time.Second)
		if got := must(get[*corev1.PersistentVolume](c, pvs, "", "old")).Spec.Capacity.Storage().String(); got != "33Mi" {
			t.Errorf("after the request was lowered to 33Mi, the volume has %s", got)
		}
	})
}

// TestBindingOutlastsItsUndelete begins where an undelete has ended after the first of a binding's two writes.
func TestBindingOutlastsItsUndelete(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.withRoom()
		uid := c.claim("data", "").UID
		c.make(&corev1.PersistentVolume{}, `{metadata: {name: old, annotations: {local.wherry.dev/transfer:
'{"id":"a","kind":"Undelete","state":"Done"}'}}, spec: {storageClassName: local, capacity: {storage: 32Mi}, accessModes: [ReadWriteOnce],
csi: {driver: local.wherry.dev, volumeHandle: old}, claimRef: {namespace: default, name: data, uid: "`+string(uid)+`"},
nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [n1]}]}]}}}}`)
		c.phase(pvcs, "data", "Bound")
	})
}

// TestLoweredRequestFreesOnlyWhatTheNodeLeft lowers a request while the node may already have grown the volume.
func TestLoweredRequestFreesOnlyWhatTheNodeLeft(t *testing.T) {
	for _, taken := range []string{"2Gi", "8Gi"} {
		inFakeTime(t, func(t *testing.T, c *cluster) {
			c.withRoom()
			c.make(&corev1.ResourceQuota{}, `{metadata: {name: disk, namespace: default}, spec: {hard: {requests.storage: 8Gi}}}`)
			name := "pvc-" + string(c.claim("data", "").UID)
			c.user("db", "data")
			c.phase(pvcs, "data", "Bound")
			expect := func(volume, quota string) {
				t.Helper()
				pass(time.Minute)
				size := must(get[*corev1.PersistentVolume](c, pvs, "", name)).Spec.Capacity.Storage()
				used := must(get[*corev1.ResourceQuota](c, "resourcequotas", "default", "disk")).Status.Used[corev1.ResourceRequestsStorage]
				if size.String() != volume || used.String() != quota {
					t.Fatalf("the volume has %s and the quota counts %s, want %s and %s", size, &used, volume, quota)
				}
			}
			for _, request := range []string{"8Gi", "2Gi"} {
				c.requestSizes(request)
				expect(request, "8Gi")
			}
			report := func(size string) error {
				return growingClaim{c}.reportStatus(func(claim *corev1.PersistentVolumeClaim) {
					claim.Status.Capacity[corev1.ResourceStorage] = qty(size)
				})
			}
			if report("9Gi") == nil {
				t.Fatal("the node may report a size that was never allocated")
			}
			if err := report(taken); err != nil {
				t.Fatal(err)
			}
			expect(taken, taken)
		})
	}
}

// requestSizes gives the claim data one request after the other.
func (c *cluster) requestSizes(sizes ...string) {
	c.t.Helper()
	for _, size := range sizes {
		change(c, pvcs, "default", "data", func(claim *corev1.PersistentVolumeClaim) {
			claim.Spec.Resources.Requests[corev1.ResourceStorage] = qty(size)
		})
		pass(time.Second)
	}
}

// TestSnapshotOfALoweredRequestCountsInFull takes a snapshot before the node's report, which a user can delay by writing the claim.
func TestSnapshotOfALoweredRequestCountsInFull(t *testing.T) {
	withSnapshots(t, func(t *testing.T, w snapshotCluster) {
		w.requestSizes("8Gi", "2Gi")
		w.take("cheap", "")
		w.wantReady("cheap")
		if charge, _ := snapshots.ChargeOf(w.snapshot("cheap")); charge.String() != "local=8Gi" {
			t.Errorf("the charge is %s, want local=8Gi", charge)
		}
	})
}

// TestLoweredRequestFreesNoReplica has a primary that reports its device before that has grown to the size of the images.
func TestLoweredRequestFreesNoReplica(t *testing.T) {
	withReplicatedApp(t, 2, func(w *replicaCluster) {
		w.requestSizes("3Gi", "2Gi")
		err := growingClaim{w.cluster}.reportStatus(func(claim *corev1.PersistentVolumeClaim) {
			claim.Status.Capacity[corev1.ResourceStorage] = qty("2Gi")
		})
		if got := w.claimNamed("data").Status.AllocatedResources.Storage(); err != nil || got.String() != "3Gi" {
			w.t.Errorf("quotas count %s (%v), want 3Gi", got, err)
		}
	})
}

func TestVolumesDoNotPileUpOnAStoppedNode(t *testing.T) {
	t.Run("in a new cluster", func(t *testing.T) { testVolumesOnAStoppedNode(t, 0) })
	t.Run("after a restore of the state", func(t *testing.T) { testVolumesOnAStoppedNode(t, 1) })
}

func testVolumesOnAStoppedNode(t *testing.T, rewound uint64) {
	faketime.Test(t, func(t *testing.T) {
		const limit = 32
		c := newCluster(t, func(cfg *controllers.Config) { cfg.Rewound = func(*store.Snapshot) uint64 { return rewound } })
		c.withRoom()
		c.make(&corev1.ResourceQuota{}, `{metadata: {name: disk, namespace: default}, spec: {hard: {persistentvolumeclaims: "2"}}}`)
		c.stop("n1", 0)
		for i := range limit + 5 {
			name := fmt.Sprint("c", i)
			c.make(&corev1.PersistentVolumeClaim{}, `{metadata: {name: `+name+`, namespace: default},
				spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}`)
			c.make(&corev1.Pod{}, `{metadata: {name: `+name+`, namespace: default}, spec: {nodeName: n1, terminationGracePeriodSeconds: 0,
				tolerations: [{operator: Exists}], containers: [{name: c, image: i}],
				volumes: [{name: data, persistentVolumeClaim: {claimName: `+name+`}}]}}`)
			pass(time.Minute)
			c.delete("pods", "default", name)
			c.delete(pvcs, "default", name)
			pass(time.Minute)
		}
		if all := list[*corev1.PersistentVolume](c, pvs, ""); len(all) != limit {
			t.Errorf("the namespace has %d volumes, want %d", len(all), limit)
		}
	})
}

func TestClaimDeletedByForceFreesNoQuota(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.withRoom()
		c.make(&corev1.ResourceQuota{}, `{metadata: {name: disk, namespace: default}, spec: {hard: {requests.storage: 1Gi}}}`)
		c.claim("first", "")
		c.user("first", "first")
		c.phase("pods", "first", "Running")
		c.delete(pvcs, "default", "first")
		change(c, pvcs, "default", "first", func(claim *corev1.PersistentVolumeClaim) { claim.Finalizers = nil })
		c.claim("second", "")
		c.user("second", "second")
		pass(time.Minute)
		if all := list[*corev1.PersistentVolume](c, pvs, ""); len(all) != 1 {
			t.Fatalf("the namespace has %d volumes, and a quota for 1", len(all))
		}
		c.event("second", "ProvisioningFailed", "quota disk gives no more space on node n1 while pod first uses the deleted claim first")
		c.delete("pods", "default", "first")
		pass(time.Minute)
		c.phase("pods", "second", "Running")
	})
}
