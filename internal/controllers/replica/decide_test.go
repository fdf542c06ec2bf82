package replica

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

const (
	second = time.Second
	minute = time.Minute
)

// row is a scene, the time that passes, and the expected result.
type row struct {
	name  string
	edits []edit
	after time.Duration
	want  string
}

func checkRows(t *testing.T, result func(*scene) string, rows []row) {
	t.Helper()
	for _, tt := range rows {
		t.Run(tt.name, func(t *testing.T) {
			if got := result(play(tt.after, tt.edits...)); got != tt.want {
				t.Errorf("after %v: got %q, want %q", tt.after, got, tt.want)
			}
		})
	}
}

func updatesOf(s *scene) string { return strings.Join(s.describe(), ", ") }

func TestWhenThePrimaryIsLost(t *testing.T) {
	notReady := withStatus("a", corev1.ConditionFalse)
	checkRows(t, func(s *scene) string {
		at, limited := s.lostAt(s.v)
		if !limited {
			return "never"
		}
		left := max(at.Sub(s.now), 0)
		if left > 0 && s.nextCheck() > left {
			return "the controller sleeps too long"
		}
		return left.String()
	}, []row{
		{"ready", nil, 0, "never"},
		{"the default toleration", []edit{lost("a")}, 0, "5s"},
		{"a default of 8 s", []edit{lost("a"), defaultToleration(8)}, 0, "3s"},
		{"a default of 5 s, which the pod has", []edit{lost("a"), defaultToleration(5), tolerates(new(int64(5)))}, 0, "0s"},
		{"the pod's own toleration", []edit{lost("a"), tolerates(new(int64(60)))}, 0, "1m0s"},
		{"the longest of two pods", []edit{lost("a"), tolerates(new(int64(1))), func(s *scene) { s.addPod("q", "a", s.v) }}, 0, "5s"},
		{"a toleration without a limit", []edit{lost("a"), tolerates(nil)}, 0, "never"},
		{"an evicted pod", []edit{lost("a"), tolerates(nil), terminating}, 0, "0s"},
		{"no pods", []edit{lost("a"), noPods}, 0, "5s"},
		{"a mass outage", []edit{silent("a")}, 0, "2m5s"},
		{"the secondary has returned later", []edit{silent("a"), func(s *scene) { s.now = s.now.Add(time.Hour) },
			withStatus("b", corev1.ConditionTrue)}, time.Hour, "2m5s"},
		{"a new leader", []edit{lost("a"), terminating, newLeader}, 0, "5s"},
		{"removed", []edit{removed("a")}, 0, "0s"},
		{"not ready", []edit{notReady}, 0, "never"},
		{"not ready, without pods", []edit{notReady, noPods}, 0, "never"},
		{"not ready, with an evicted pod", []edit{notReady, terminating}, 0, "30s"},
	})
}

func TestFailOver(t *testing.T) {
	const want, move, decline = "v: Want", "v: move", "v: decline"
	checkRows(t, updatesOf, []row{
		{"all is well", nil, time.Hour, ""},
		{"lost, but tolerated", []edit{lost("a")}, 4 * second, ""},
		{"lost", []edit{lost("a")}, 5 * second, want},
		{"lost after a decline", []edit{lost("a"), declined}, minute, want},
		{"lost, and the secondary is stale", []edit{lost("a"), degraded}, time.Hour, ""},
		{"both are lost", []edit{lost("a"), lost("b")}, time.Hour, ""},
		{"lost, and the secondary's disk has failed", []edit{lost("a"), diskFailed("b")}, minute, ""},
		{"lost after a restore", []edit{lost("a"), restored}, minute, ""},
		{"lost, and deleted", []edit{lost("a"), noPods, deleted}, minute, ""},
		{"lost during a transfer", []edit{lost("a"), transfer(claims.Restore)}, minute, want},
		{"lost, with a local claim", []edit{lost("a"), localClaim, terminating}, minute, ""},
		{"lost, with a network claim", []edit{lost("a"), networkClaim}, minute, want},
		{"lost, with a bare pod", []edit{lost("a"), bare}, minute, ""},
		{"lost, with an evicted bare pod", []edit{lost("a"), bare, terminating}, minute, want},
		{"lost, and the secondary is cordoned", []edit{lost("a"), cordoned("b")}, minute, ""},
		{"the same after the eviction", []edit{lost("a"), cordoned("b"), terminating}, minute, want},
		{"removed, with a local claim", []edit{removed("a"), localClaim}, 0, want},
		{"a pod that fits nowhere is no obstacle", []edit{lost("a"), on("c"), localClaim, on("")}, minute, want},

		{"rebooted", []edit{rebooted}, 0, want},
		{"a report from the time as the secondary", []edit{reports("a", claims.Report{Epoch: 6})}, 0, ""},
		{"rebooted, with a local claim", []edit{rebooted, localClaim}, 0, decline},
		{"rebooted, with nodeName", []edit{rebooted, withNodeName}, 0, decline},
		{"rebooted, with a bare pod", []edit{rebooted, bare}, 0, decline},
		{"rebooted during a transfer", []edit{rebooted, transfer(claims.Restore)}, 0, decline},
		{"rebooted, and the secondary is cordoned", []edit{rebooted, noPods, cordoned("b")}, 0, decline},
		{"declined already", []edit{rebooted, bare, declined}, 0, ""},
		{"rebooted, and the secondary is stale", []edit{rebooted, degraded}, 0, ""},
		{"Failed overrides a local claim", []edit{failed, localClaim}, 0, want},
		{"a missing image overrides a bare pod", []edit{diskFailed("a"), bare}, 0, want},
		{"wanted", []edit{wanted, rebooted}, 29 * second, ""},
		{"wanted in vain", []edit{wanted}, 30 * second, decline},

		{"two claims", []edit{lost("a"), sibling("a", "b")}, minute, "v: Want, w: Want"},
		{"the other claim is stale", []edit{lost("a"), sibling("a", "b", degraded)}, minute, ""},
		{"the other claim has another secondary", []edit{lost("a"), sibling("a", "c")}, minute, ""},
		{"the other claim has moved", []edit{lost("a"), sibling("b", "a", degraded)}, minute, want},

		{"cordoned, but used", []edit{cordoned("a"), terminating}, minute, ""},
		{"drained", []edit{cordoned("a"), on("")}, 0, move},
		{"drained and shut down", []edit{cordoned("a"), on(""), rebooted}, 0, want},
		{"drained, with a local claim", []edit{cordoned("a"), localClaim, on("")}, 0, ""},
		{"both are drained", []edit{cordoned("a"), cordoned("b"), noPods}, 0, ""},
		{"drained during a transfer of the other claim", []edit{cordoned("a"), on(""), sibling("a", "b", transfer(claims.Restore))}, 0, ""},
		{"nominated", []edit{noPods, nominated("b")}, 0, move},
		{"nominated for a cordoned node", []edit{noPods, nominated("b"), cordoned("b")}, 0, move},
		{"nominated, but used", []edit{nominated("b")}, 0, ""},
		{"nominated for both nodes", []edit{noPods, nominated("a"), nominated("b")}, 0, ""},
		{"a bare pod on the secondary", []edit{bare, on("b")}, 0, move},
		{"a replaceable pod on the secondary", []edit{on("b")}, 0, ""},
	})
}

func TestRebuild(t *testing.T) {
	const toC = "v: Replace by c"
	checkRows(t, updatesOf, []row{
		{"away for a while", []edit{lost("b"), degraded}, 14 * minute, ""},
		{"away", []edit{lost("b"), degraded}, 15 * minute, toC},
		{"only its kernel runs", []edit{lost("b")}, 15 * minute, toC},
		{"ready, but never in sync", []edit{degraded}, 15 * minute, toC},
		{"a slow resync", []edit{degraded, syncing}, time.Hour, ""},
		{"lost during a resync", []edit{degraded, syncing, lost("b")}, 15 * minute, toC},
		{"removed", []edit{removed("b")}, 0, toC},
		{"a failed disk", []edit{degraded, diskFailed("b")}, 0, toC},
		{"no secondary yet", []edit{single, full("b")}, 0, toC},
		{"no room", []edit{removed("b"), full("c")}, 0, ""},
		{"the primary is not ready", []edit{removed("b"), degraded, silent("a")}, minute, ""},
		{"the primary is not promoted", []edit{removed("b"), degraded, rebooted}, minute, ""},
		{"after a restore", []edit{removed("b"), restored}, minute, ""},
		{"while it is converted back", []edit{single, transfer(claims.Unreplicate)}, 0, ""},

		{"a former secondary comes last", []edit{removed("b"), former("c"), added("d")}, 0, "v: Replace by d"},
		{"only a former secondary", []edit{removed("b"), former("c")}, 0, toC},
		{"not at once after a failed disk", []edit{degraded, diskFailed("b"), former("c")}, minute, ""},
		{"but later", []edit{degraded, diskFailed("b"), former("c")}, 15 * minute, toC},

		{"two volumes", []edit{removed("b"), other("a", "b")}, 0, toC},
		{"another volume is syncing", []edit{removed("b"), other("a", "c", degraded, syncing)}, minute, ""},
		{"another volume makes no progress", []edit{removed("b"), other("a", "c", degraded, syncing)}, 15 * minute, toC},
		{"a first secondary does not wait", []edit{single, full("b"), other("a", "c", degraded, syncing)}, 0, toC},

		{"the node of the other claim", []edit{removed("b"), added("d"), sibling("a", "d")}, 0, "v: Replace by d"},
		{"apart, with a young pod", []edit{sibling("a", "c")}, minute, ""},
		{"apart", []edit{sibling("a", "c")}, 5 * minute, "w: Replace by b"},
		{"the latest replacement counts", []edit{sibling("a", "c", replaced)}, 5 * minute, toC},
		{"apart, without room", []edit{sibling("a", "c"), full("b")}, 5 * minute, ""},
		{"apart during a transfer", []edit{sibling("a", "c"), transfer(claims.Restore)}, 5 * minute, ""},
		{"apart, and the first is not in sync", []edit{sibling("a", "c"), lost("b"), degraded}, 5 * minute, ""},
		{"no common node", []edit{added("d"), on(""), sibling("c", "d")}, 5 * minute, "w: Replace by a"},
		{"swapped roles", []edit{on(""), sibling("b", "a")}, 5 * minute, ""},
	})
}

// A node can report progress for ever, and a tenant can create one claim after the other.
func TestOtherVolumesDelayARebuildForAnHourAtMost(t *testing.T) {
	edits := []edit{removed("b"), degraded, other("a", "c", degraded, syncing)}
	checkRows(t, func(s *scene) string {
		s.volumes[1].progressSince = s.now
		return updatesOf(s)
	}, []row{
		{"waits", edits, 59 * minute, ""},
		{"has waited", edits, time.Hour, "v: Replace by c"},
	})
}

// After a restore, a node chooses the ID of its volume's replication.
func TestVolumesWithTheSameIDHaveTheirOwnHistories(t *testing.T) {
	s := play(0, lost("b"), degraded, other("a", "c"))
	for _, v := range s.volumes {
		v.ID = "same"
		v.claim = nil // no Events
	}
	c := &controller{}
	c.remember(s.cluster)
	s.now = s.now.Add(replaceAfter)
	c.remember(s.cluster)
	if got, want := updatesOf(s), "v: Replace by c"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestDeletions(t *testing.T) {
	forced := func(s *scene) {
		s.p.DeletionGracePeriodSeconds = new(int64(0))
		s.p.Status.Phase = corev1.PodFailed
	}
	checkRows(t, func(s *scene) string {
		var got []string
		for _, d := range s.deletions() {
			if d.force {
				got = append(got, "force")
			} else {
				got = append(got, "delete")
			}
		}
		return strings.Join(got, " ")
	}, []row{
		{"on the primary", []edit{terminating}, 0, ""},
		{"pending", []edit{on("")}, 0, ""},
		{"on the former primary", []edit{on("b")}, 0, "force"},
		{"with two claims", []edit{on("b"), sibling("a", "b")}, 0, "force"},
		{"terminating", []edit{on("b"), terminating}, 0, "force"},
		{"only a finalizer is left", []edit{on("b"), terminating, forced}, 0, ""},
		{"with a network claim", []edit{on("b"), networkClaim}, 0, "delete"},
		{"terminating, with a network claim", []edit{on("b"), networkClaim, terminating}, 0, ""},
		{"with a local claim", []edit{on("b"), localClaim}, 0, ""},
		{"with nodeName", []edit{on("b"), withNodeName}, 0, ""},
		{"bare", []edit{on("b"), bare}, 0, ""},
		{"bare and terminating", []edit{on("b"), bare, terminating}, 0, "force"},
		{"after a restore", []edit{on("b"), restored}, 0, ""},
	})
}

func TestState(t *testing.T) {
	const inSync = "InSync: The copies on nodes a (primary) and b are in sync."
	const pinned = "Pinned: The copies on nodes a (primary) and b are in sync. The volume cannot fail over: "
	const alone = "Degraded: Only node a has all data"
	const promote = "wherry -n ns volume promote v b --accept-loss"
	checkRows(t, func(s *scene) string {
		got := s.conditions()[s.v.claim]
		return got.reason + ": " + got.message
	}, []row{
		{"in sync", nil, 0, inSync},
		{"a bare pod", []edit{bare}, 0, pinned + "pod p has no controller that would start it again."},
		{"a local claim", []edit{localClaim}, 0,
			pinned + "pod p cannot run on node b, because of its other claims, node selector, affinity or nodeName."},
		{"a pod that is never evicted", []edit{tolerates(nil)}, 0, pinned + "pod p tolerates an unreachable node for ever."},
		{"claims that are apart", []edit{sibling("a", "c")}, 0, pinned + "claim w of the same pod has no copy on node b."},
		{"a degraded sibling", []edit{sibling("a", "b", degraded)}, 0,
			inSync + " The volume cannot fail over now: claim w of the same pod has no copy in sync on node b."},
		{"a cordoned secondary", []edit{cordoned("b")}, 0, inSync + " The volume cannot fail over now: node b is cordoned."},
		{"a resync", []edit{degraded, syncing}, 0, "Syncing: Node b copies the data from node a: 40 % are done."},
		{"connecting", []edit{degraded}, 0, "Syncing: Node b connects to node a."},
		{"no link", []edit{degraded, reports("b", claims.Report{Problem: "open the port"})}, minute,
			alone + ": node b does not synchronize. Node b reports: open the port. After 15 minutes, another node gets a copy."},
		{"no spare", []edit{degraded, lost("b"), cordoned("c")}, 0,
			alone + ": node b is not ready. No other node can take a copy: node c is cordoned (`wherry uncordon c`)."},
		{"no secondary", []edit{single, removed("b"), removed("c")}, 0,
			alone + ". No other node can take a copy: the cluster has no other node (add a node)."},
		{"a failed secondary", []edit{degraded, diskFailed("b")}, 0,
			alone + ": the disk of node b has failed. Another node gets a copy as soon as no other volume is being synchronized."},
		{"suspended", []edit{reports("a", claims.Report{Promoted: true, Suspended: true})}, 0,
			"Suspended: Node a has lost its link to the other copy, and holds back writes."},
		{"a failover", []edit{lost("a")}, 0, "Suspended: Node a is not ready. Node b takes over."},
		{"a move", []edit{wanted}, 0, "Suspended: Node b takes over from node a."},
		{"a stale secondary", []edit{lost("a"), degraded}, 0,
			"Waiting: Node a is not ready. The copy on node b may lack the last writes. Bring node a back, or: " + promote},
		{"an incomplete secondary", []edit{failed, degraded, syncing}, 0,
			"Waiting: The disk of node a has failed. No other node has a complete copy. " +
				"Repair node a and run `wherry -n ns volume promote v a --accept-loss`, or: wherry -n ns restore pvc/v --to last-backup"},
		{"a former secondary", []edit{lost("a"), degraded, syncing, former("c")}, 0,
			"Waiting: Node a is not ready. Node c may still have an older copy, with which " +
				"`wherry -n ns volume promote v c --accept-loss` continues. Bring node a back, or: " +
				"wherry -n ns restore pvc/v --to last-backup"},
		{"a removed secondary", []edit{lost("a"), removed("b")}, 0,
			"Waiting: Node a is not ready. No other node has a complete copy. Bring node a back, or: " +
				"wherry -n ns restore pvc/v --to last-backup"},
		{"both are lost", []edit{lost("a"), lost("b")}, 0,
			"Waiting: Node a is not ready. The volume cannot fail over: node b is not ready. Bring node a back, or remove that cause."},
		{"an endless toleration", []edit{lost("a"), tolerates(nil)}, 0, "Waiting: Node a is not ready. The volume cannot fail over: " +
			"a pod tolerates the unreachable node for ever. Bring node a back, or remove that cause."},
		{"no Promote", []edit{lost("a"), wanted, declined}, 0, "Waiting: Node a is not ready. The volume cannot fail over: " +
			"node b does not take over (see the log of its noded). Bring node a back, or remove that cause."},
		{"no modules", []edit{degraded, reports("a", claims.Report{Epoch: 7, Problem: "no drbd"})}, 0,
			"Waiting: Node a cannot start the volume: no drbd. The copy on node b may lack the last writes. Repair node a, or: " + promote},
		{"a problem before Promote", []edit{degraded, lost("b"), reports("a", claims.Report{Epoch: 6, Problem: "no link"})}, 0,
			alone + ": node b is not ready. After 15 minutes, another node gets a copy."},
		{"restored", []edit{restored, lost("a")}, 0,
			"Waiting: The control plane was restored, and waits for an answer from a and b. If a node is gone for good: " + promote},
	})
}

func TestWithCondition(t *testing.T) {
	began := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	claim := &corev1.PersistentVolumeClaim{}
	for i, step := range []struct {
		state   state
		written bool
		since   int
	}{
		{state{}, false, 0},
		{state{claims.ReplicaSyncing, "10"}, true, 1},
		{state{claims.ReplicaSyncing, "10"}, false, 1},
		{state{claims.ReplicaSyncing, "20"}, true, 1},
		{state{claims.ReplicaInSync, ""}, true, 4},
		{state{claims.ReplicaPinned, ""}, true, 5},
		{state{}, true, 0},
	} {
		next := withCondition(claim, step.state, began.Add(time.Duration(i)*second))
		if (next != nil) != step.written {
			t.Fatalf("step %d: the next claim is %+v", i, next)
		}
		if next != nil {
			claim = next
		}
		c := claims.ReplicatedConditionOf(claim)
		if c == nil && step.state == (state{}) {
			continue
		}
		inSync := step.state.reason == claims.ReplicaInSync || step.state.reason == claims.ReplicaPinned
		if c == nil || (state{c.Reason, c.Message}) != step.state || c.LastTransitionTime.Second() != step.since ||
			(c.Status == corev1.ConditionTrue) != inSync || c.Reason == "" {
			t.Errorf("step %d: the condition is %+v", i, c)
		}
	}
}

func TestEventOf(t *testing.T) {
	inSync := replicas.Record{Primary: "a", Secondary: "b", InSync: true}
	alone := replicas.Record{Primary: "a", Secondary: "b"}
	for _, tt := range []struct {
		name     string
		old, now replicas.Record
		want     string
	}{
		{"a new leader", replicas.Record{}, inSync, ""},
		{"no change", inSync, inSync, ""},
		{"Alone", inSync, alone, "ReplicaLost"},
		{"Synced", alone, inSync, "ReplicaInSync"},
		{"Promote", inSync, replicas.Record{Primary: "b", Secondary: "a"}, "FailedOver"},
		{"Replace", inSync, replicas.Record{Primary: "a", Secondary: "c"}, "ReplicaReplaced"},
		{"the first secondary", replicas.New("a"), alone, ""},
		{"converting back", inSync, replicas.New("a"), ""},
		{"a restore", inSync, alone.Restored(9), ""},
	} {
		if got, happened := eventOf(tt.old, tt.now); got.reason != tt.want || happened != (tt.want != "") {
			t.Errorf("%s: got %+v and %v, want %q", tt.name, got, happened, tt.want)
		}
	}
}

func TestFailoverAwaitsNoDateOfAWrongClock(t *testing.T) {
	s := play(0, silent("a"))
	s.nodes["b"].Status.Conditions[0].LastTransitionTime.Time = s.now.AddDate(1, 0, 0)
	if got, want := s.unreachable(s.v).TimeAdded.Time, s.now.Add(outageDelay); !got.Equal(want) {
		t.Errorf("tolerations count from %v, want %v", got, want)
	}
}

// One worker decides the failovers of all namespaces.
func TestClaimsDoNotMultiplyThePodsInADecision(t *testing.T) {
	const podSize = 1000
	large := func(s *scene) {
		s.p.Spec.NodeSelector = map[string]string{}
		for i := range podSize {
			key := fmt.Sprint("key", i)
			s.p.Spec.NodeSelector[key] = ""
			s.p.Spec.Tolerations = append(s.p.Spec.Tolerations, corev1.Toleration{Key: key})
		}
	}
	allocations := func(claimCount int, outage edit) float64 {
		return testing.AllocsPerRun(1, func() {
			s := play(time.Hour, large, outage, func(s *scene) {
				for i := range claimCount - 1 {
					use(s.p, s.addVolume(fmt.Sprint("v", i), "a", "b"))
				}
			})
			s.conditions()
			s.updates()
			s.nextCheck()
		})
	}
	for name, outage := range map[string]edit{"primary": lost("a"), "secondary": lost("b")} {
		forOneClaim := allocations(1, outage)
		many := allocations(20, outage)
		if many > 3*forOneClaim {
			t.Errorf("after the loss of the %s: %.0f allocations for 20 claims of a pod, but %.0f for one", name, many, forOneClaim)
		}
	}
}
