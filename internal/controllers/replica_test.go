package controllers_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/controllers/replica"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// TestPowerCut compares the downtime of each kind of workload with the downtime of a pod without a claim.
func TestPowerCut(t *testing.T) {
	for _, tt := range []struct {
		name, toleration string
		limit            time.Duration
	}{
		{"the default toleration", "300", 21 * time.Second},
		{"the toleration of the manual", "5", 16 * time.Second},
		{"no toleration", "0", 16 * time.Second},
	} {
		t.Run(tt.name, func(t *testing.T) {
			withReplicas(t, 3, func(w *replicaCluster) {
				change(w.cluster, "configmaps", "kube-system", "wherry", func(m *corev1.ConfigMap) {
					m.Data["default-unreachable-toleration-seconds"] = tt.toleration
				})
				w.deploy("plain", "RollingUpdate", "")
				w.deploy("rolling", "RollingUpdate", "", "a")
				w.deploy("recreate", "Recreate", "", "b", "c")
				w.make(&appsv1.StatefulSet{}, `{metadata: {name: set, namespace: default}, spec: {`+appTemplate("set", "")+`,
volumeClaimTemplates: [{metadata: {name: d}, spec: {storageClassName: replicated, accessModes: [ReadWriteOncePod],
resources: {requests: {storage: 1Gi}}}}]}}`)
				w.run(20 * time.Second)
				apps := []string{"rolling", "recreate", "set"}
				for _, app := range append(apps, "plain") {
					w.wantServing(app, "n1")
				}
				w.powerOff("n1")
				times := w.downtimes(append(apps, "plain")...)
				w.t.Log(times)
				for _, app := range apps {
					if times[app] > tt.limit || times[app] > times["plain"]*3/2 {
						w.t.Errorf("%s was down for %v, and a pod without a claim for %v", app, times[app], times["plain"])
					}
					if pods := w.podsOfApp(app); len(pods) != 1 {
						w.t.Errorf("%s has %d pods", app, len(pods))
					}
				}
				w.event("a", "FailedOver", "Node "+w.serving("rolling")+" has taken over from node n1")
			})
		})
	}
}

// TestHungWriteDelaysNoOtherFailOver lets the writes for the application app hang. The application late fails over meanwhile.
func TestHungWriteDelaysNoOtherFailOver(t *testing.T) {
	for _, tt := range []struct{ resource, prefix string }{{pvcs, "data"}, {"pods", "app-"}} {
		t.Run(tt.resource, func(t *testing.T) {
			withReplicas(t, 2, func(w *replicaCluster) {
				w.deploy("late", "Recreate", "tolerations: [{key: node.kubernetes.io/unreachable, operator: Exists, "+
					"effect: NoExecute, tolerationSeconds: 20}],", "other")
				w.startApp("")
				w.wantServing("late", "n1")
				w.powerOff("n1")
				w.run(5 * time.Second)
				holds := func(key api.Key) bool { return key.Resource == tt.resource && strings.HasPrefix(key.Name, tt.prefix) }
				w.slow.holds.Store(&holds)
				w.run(30 * time.Second)
				w.wantRoles("other", "n2 n1 Degraded")

				w.slow.holds.Store(nil)
				w.run(2 * time.Minute)
				w.wantRoles("data", "n2 n1 Degraded")
				w.wantServing("app", "n2")
				w.wantServing("late", "n2")
			})
		})
	}
}

func TestReplicaReturnsOrIsReplaced(t *testing.T) {
	withReplicatedApp(t, 3, func(w *replicaCluster) {
		w.event("data", "ReplicaInSync", "The copies on nodes n1 and n2")
		w.powerOff("n2")
		w.run(14 * time.Minute)
		w.wantRoles("data", "n1 n2 Degraded: Only node n1 has all data: node n2 is not ready. After 15 minutes")
		w.event("data", "ReplicaLost", "The copy on node n2")
		w.resume("n2")
		w.run(3 * time.Second)
		w.wantRoles("data", "n1 n2 Syncing")
		w.run(10 * time.Second)
		w.wantRoles("data", "n1 n2 InSync")

		w.powerOff("n2")
		w.run(14 * time.Minute)
		w.wantRoles("data", "n1 n2 Degraded")
		w.run(2 * time.Minute)
		w.wantRoles("data", "n1 n3 InSync")
		w.event("data", "ReplicaReplaced", "Node n3 gets the second copy instead of node n2")
		w.wantServing("app", "n1")
		is(w.test, "the nodes with a copy in the trash", w.calls.trash(), "n2")

		name := w.volumeOf("data").Name
		w.delete("deployments.apps", "default", "app")
		w.delete(pvcs, "default", "data")
		w.run(5 * time.Second)
		w.gone(pvs, "", name)
		is(w.test, "the nodes with a copy in the trash at the end", w.calls.trash(), "n1 n2 n3")
	})
}

// TestPodLeavesAFormerPrimaryThatIsReady covers the faults after which nothing evicts the pod.
func TestPodLeavesAFormerPrimaryThatIsReady(t *testing.T) {
	for _, tt := range []struct {
		name  string
		fault func(*replicaCluster)
		want  string
	}{
		{"a quick reboot", func(w *replicaCluster) { w.reboot("n1") }, "n2 n1 InSync"},
		{"a failed disk", func(w *replicaCluster) { w.failed["n1"] = true }, "n2 n3 InSync"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			withReplicatedApp(t, 3, func(w *replicaCluster) {
				tt.fault(w)
				w.run(7 * time.Second)
				w.wantServing("app", "n2")
				w.run(10 * time.Second)
				w.wantRoles("data", tt.want)
			})
		})
	}
}

// The successor of a pod gets new ephemeral claims, so these tie it to no node.
func TestEphemeralClaimHoldsUpNoFailOver(t *testing.T) {
	withReplicas(t, 2, func(w *replicaCluster) {
		w.claim("data", "storageClassName: replicated")
		spec := strings.Replace(appTemplate("app", "", "data"), "volumes: [", `volumes: [{name: scratch, ephemeral: {volumeClaimTemplate:
{spec: {storageClassName: local, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}}, `, 1)
		w.make(&appsv1.StatefulSet{}, `{metadata: {name: app, namespace: default}, spec: {`+spec+`}}`)
		w.run(20 * time.Second)
		w.wantServing("app", "n1")
		w.powerOff("n1")
		w.run(25 * time.Second)
		w.wantServing("app", "n2")
	})
}

// TestPrimaryStartsIfNothingTakesOver covers the cases in which a rebooted primary would otherwise wait for ever.
func TestPrimaryStartsIfNothingTakesOver(t *testing.T) {
	withReplicatedApp(t, 2, func(w *replicaCluster) {
		w.hung["n2"] = true
		w.reboot("n1")
		w.run(25 * time.Second)
		w.wantRoles("data", "n1 n2 Suspended")
		w.wantServing("app", "")
		w.run(25 * time.Second)
		w.wantServing("app", "n1")

		w.hung["n2"] = false
		w.claim("scratch", "storageClassName: local")
		w.deploy("mixed", "Recreate", "", "data", "scratch")
		w.run(20 * time.Second)
		w.wantRoles("data", "n1 n2 Pinned: The copies on nodes n1 (primary) and n2 are in sync. The volume cannot fail over: pod mixed")
		w.reboot("n1")
		w.run(7 * time.Second)
		w.wantServing("mixed", "n1")

		w.run(10 * time.Second)
		w.powerOff("n1")
		w.run(6 * time.Minute)
		w.wantRoles("data", "n1 n2 Waiting: Node n1 is not ready. The volume cannot fail over: pod mixed")
	})
}

func TestVolumeWithoutPodsFailsOverAndDrains(t *testing.T) {
	withReplicatedApp(t, 2, func(w *replicaCluster) {
		w.delete("deployments.apps", "default", "app")
		w.powerOff("n1")
		w.run(20 * time.Second)
		w.wantRoles("data", "n2 n1 Degraded")
		w.resume("n1")
		w.cordon("n2")
		w.run(20 * time.Second)
		w.wantRoles("data", "n1 n2 InSync")
		w.cordon("n1")
		epoch := w.replication("data").Epoch
		w.run(time.Minute)
		is(w.test, "the epoch while both nodes are cordoned", w.replication("data").Epoch, epoch)
	})
}

func TestDrainMovesAReplicatedVolume(t *testing.T) {
	withReplicatedApp(t, 3, func(w *replicaCluster) {
		w.cordon("n1")
		w.run(time.Minute)
		w.wantServing("app", "n1")
		w.calls.mounted.Store(true)
		if err := w.admin.Evict(w.t.Context(), w.podsOfApp("app")[0]); err != nil {
			w.t.Fatal(err)
		}
		w.run(time.Minute)
		w.wantRoles("data", "n1 n2 InSync")
		w.calls.mounted.Store(false)
		w.run(7 * time.Second)
		w.wantServing("app", "n2")
		w.run(10 * time.Second)
		w.wantRoles("data", "n2 n1 InSync")

		w.powerOff("n1")
		w.delete("nodes", "", "n1")
		w.run(10 * time.Second)
		w.wantRoles("data", "n2 n3 InSync")
	})
}

// TestVolumeReturnsToItsPod fails over to a node on which the pod cannot run.
func TestVolumeReturnsToItsPod(t *testing.T) {
	withReplicas(t, 2, func(w *replicaCluster) {
		const port = "initContainers: [{name: p, image: i, restartPolicy: Always, ports: [{containerPort: 80, hostPort: 80}]}],"
		w.startApp(port)
		w.deploy("rival", "Recreate", port)
		w.run(time.Second)
		w.wantServing("rival", "n2")
		w.powerOff("n1")
		w.run(time.Minute)
		w.wantRoles("data", "n2 n1 Degraded")
		w.wantServing("app", "")
		w.resume("n1")
		w.run(time.Minute)
		w.wantServing("app", "n1")
		w.wantRoles("data", "n1 n2 InSync")
	})
}

func TestPinnedPodIsNotDeletedInALoop(t *testing.T) {
	withReplicas(t, 2, func(w *replicaCluster) {
		w.startApp("nodeName: n1,")
		uid := w.podsOfApp("app")[0].UID
		w.failed["n1"] = true
		w.run(time.Minute)
		w.wantRoles("data", "n2 n1 Degraded")
		w.failed["n1"] = false
		w.run(30 * time.Second)
		w.wantServing("app", "n1")
		is(w.test, "the pod", w.podsOfApp("app")[0].UID, uid)
	})
}

func TestMassOutageAndNewLeader(t *testing.T) {
	t.Run("all nodes return, the primary last", func(t *testing.T) {
		withReplicatedApp(t, 3, func(w *replicaCluster) {
			epoch := w.replication("data").Epoch
			for _, node := range []string{"n1", "n2", "n3"} {
				w.stop(node, 0)
			}
			pass(time.Hour)
			w.resume("n2")
			w.resume("n3")
			w.run(8 * time.Second)
			w.resume("n1")
			w.run(time.Minute)
			is(w.test, "the epoch", w.replication("data").Epoch, epoch)
		})
	})
	t.Run("most nodes stay lost", func(t *testing.T) {
		withReplicatedApp(t, 5, func(w *replicaCluster) {
			for _, node := range []string{"n1", "n4", "n5"} {
				w.powerOff(node)
			}
			w.run(2 * time.Minute)
			w.wantRoles("data", "n1 n2")
			w.run(30 * time.Second)
			w.wantServing("app", "n2")
		})
	})
	t.Run("the leader changes at each step", func(t *testing.T) {
		withReplicatedApp(t, 3, func(w *replicaCluster) {
			w.powerOff("n1")
			w.run(12 * time.Second)
			w.resign()
			w.lead()
			w.hung["n2"] = true
			w.run(6 * time.Second)
			w.resign()
			w.hung["n2"] = false
			w.run(time.Second)
			is(w.test, "the primary", w.replication("data").Primary, "n2")
			w.lead()
			w.run(5 * time.Second)
			w.wantServing("app", "n2")
		})
	})
}

func TestOneRebuildAtATime(t *testing.T) {
	withReplicas(t, 4, func(w *replicaCluster) {
		w.cordon("n3", "n4")
		w.deploy("both", "Recreate", "", "a", "b")
		w.deploy("single", "Recreate", "", "c")
		w.run(20 * time.Second)
		w.uncordon("n3", "n4")
		w.failed["n2"] = true
		for range 40 {
			w.run(replicaTick)
			rebuilding := slices.DeleteFunc([]string{"a", "b", "c"}, func(claim string) bool {
				r := w.replication(claim)
				return r.InSync || r.Secondary == "n2"
			})
			if len(rebuilding) > 1 {
				w.t.Fatalf("%q are rebuilt together", rebuilding)
			}
		}
		for claim, with := range map[string]string{"a": "b", "b": "a", "c": "c"} {
			w.wantRoles(claim, "n1 "+w.replication(with).Secondary+" InSync")
		}
	})
}

func TestClaimsOfAPodAreReunited(t *testing.T) {
	withReplicatedApp(t, 4, func(w *replicaCluster) {
		w.cordon("n1", "n2")
		w.deploy("other", "Recreate", "", "more")
		w.run(20 * time.Second)
		w.uncordon("n1", "n2")
		w.delete("deployments.apps", "default", "app")
		w.delete("deployments.apps", "default", "other")
		w.deploy("both", "Recreate", "", "data", "more")
		w.run(7 * time.Minute)
		r := w.replication("data")
		w.wantRoles("data", r.Primary+" "+r.Secondary+" InSync")
		w.wantRoles("more", r.Primary+" "+r.Secondary+" InSync")
		w.wantServing("both", r.Primary)
	})
}

func TestClaimIsNeverSilentlyUnreplicated(t *testing.T) {
	const needs = `class "replicated" needs two nodes, but `
	const missing = "drbdsetup is missing: apt install drbd-utils"
	support := func(node, value string) func(*replicaCluster) {
		return func(w *replicaCluster) { w.annotateNode(node, claims.ReplicaSupport, value) }
	}
	room := func(bytes int) func(*replicaCluster) {
		return func(w *replicaCluster) { w.annotateNode("n2", claims.LocalCapacity, fmt.Sprint(bytes)) }
	}
	label := func(node string) func(*replicaCluster) {
		return func(w *replicaCluster) {
			change(w.cluster, "nodes", "", node, func(n *corev1.Node) { n.Labels["disk"] = "fast" })
		}
	}
	for _, tt := range []struct {
		name          string
		nodes         int
		pod           string
		fault, remedy func(*replicaCluster)
		want          string
	}{
		{"one node", 1, "", func(*replicaCluster) {}, func(w *replicaCluster) { w.addNode("n2", 5) }, "the cluster has no other node"},
		{"no room", 2, "", room(1 << 20), room(5 << 30), "node n2 has 1Mi of free space for volumes, but needs 1Gi"},
		{"no modules", 2, "", support("n2", missing), support("n2", claims.ReplicasSupported),
			"node n2 cannot hold replicated volumes (" + missing},
		{"no modules on the pod's node", 3, "nodeName: n1,", support("n1", missing), support("n1", claims.ReplicasSupported),
			"node n1 cannot hold replicated volumes (" + missing},
		{"no room beside the pod's node", 2, "nodeName: n1,", room(0), room(5 << 30), "node n2 has 0 of free space"},
		{"a selector for one node", 2, "nodeSelector: {disk: fast},", label("n1"), label("n2"), "node n2 does not match the node selector"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			withReplicas(t, tt.nodes, func(w *replicaCluster) {
				tt.fault(w)
				w.deploy("app", "Recreate", tt.pod, "data")
				pass(time.Second)
				w.event("data", "ProvisioningFailed", needs+tt.want)
				w.wantNothingProvisioned()
				tt.remedy(w)
				w.run(time.Minute)
				w.wantStarted(tt.pod)
			})
		})
	}
}

// wantNothingProvisioned checks that the claim data stays Pending, and that no volume appears.
func (w *replicaCluster) wantNothingProvisioned() {
	w.t.Helper()
	before := w.claimNamed("data")
	pass(2 * time.Minute)
	after := w.claimNamed("data")
	volumes := list[*corev1.PersistentVolume](w.cluster, pvs, "")
	if len(volumes) > 0 || after.Status.Phase != corev1.ClaimPending || after.ResourceVersion != before.ResourceVersion {
		w.t.Fatalf("there are %d volumes, and the claim is %+v", len(volumes), after)
	}
}

func TestReplicatedClassWithBadInput(t *testing.T) {
	withReplicas(t, 2, func(w *replicaCluster) {
		w.make(&corev1.PersistentVolumeClaim{}, `{metadata: {name: data, namespace: default},
spec: {storageClassName: replicated, accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}}`)
		w.deploy("app", "Recreate", "", "data")
		w.event("data", "ProvisioningFailed", `class "replicated" does not support access mode ReadWriteMany`)
		w.wantNothingProvisioned()

		w.make(&corev1.PersistentVolume{}, `{metadata: {name: plain}, spec: {storageClassName: replicated, hostPath: {path: /d},
capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce]}}`)
		w.claim("plain", "storageClassName: replicated, volumeName: plain")
		pass(time.Second)
		w.wantRoles("plain", "  Off: The volume has only one copy")
	})
}

func TestSecondCopiesTakeSpace(t *testing.T) {
	withReplicas(t, 2, func(w *replicaCluster) {
		w.annotateNode("n2", claims.LocalCapacity, fmt.Sprint(2<<30))
		for i := range 6 {
			w.deploy(fmt.Sprint("app", i), "Recreate", "", fmt.Sprint("data", i))
		}
		w.run(time.Minute)
		volumes := list[*corev1.PersistentVolume](w.cluster, pvs, "")
		if len(volumes) != 2 {
			w.t.Fatalf("there are %d volumes, but n2 has room for 2", len(volumes))
		}
		claim := volumes[0].Spec.ClaimRef.Name
		change(w.cluster, pvcs, "default", claim, func(c *corev1.PersistentVolumeClaim) {
			c.Spec.Resources.Requests[corev1.ResourceStorage] = qty("2Gi")
		})
		w.event(claim, "VolumeResizeFailed", "node n2 has only 0 of free space")
		is(w.test, "the size without room", w.volumeOf(claim).Spec.Capacity.Storage().String(), "1Gi")
		w.annotateNode("n2", claims.LocalCapacity, fmt.Sprint(10<<30))
		w.run(time.Minute)
		is(w.test, "the size", w.volumeOf(claim).Spec.Capacity.Storage().String(), "2Gi")
	})
}

func TestReplicaMetrics(t *testing.T) {
	withReplicas(t, 2, func(w *replicaCluster) {
		registry := prometheus.NewRegistry()
		replica.Register(registry, w.store)
		w.deploy("app", "Recreate", "", "data")
		for _, step := range []struct {
			after time.Duration
			want  string
		}{
			{3 * time.Second, "in_sync default data Syncing 0, info default data n1 n2 1, resync_ratio default data 0"},
			{10 * time.Second, "in_sync default data InSync 1, info default data n1 n2 1"},
		} {
			w.run(step.after)
			var got []string
			for _, family := range must(registry.Gather()) {
				line := strings.TrimPrefix(family.GetName(), "wherry_replicated_claim_")
				for _, label := range family.GetMetric()[0].GetLabel() {
					line += " " + label.GetValue()
				}
				got = append(got, fmt.Sprint(line, " ", family.GetMetric()[0].GetGauge().GetValue()))
			}
			is(w.test, "the metrics", strings.Join(got, ", "), step.want)
		}
	})
}
