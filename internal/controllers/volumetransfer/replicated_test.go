package volumetransfer

import (
	"crypto/rand"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// third is the name of a third node, which newReplicatedSimulation creates.
func (w *simulation) third() string { return w.name + "-third" }

// newReplicatedSimulation returns a simulation with three nodes that are fit for replicated volumes. Pods may mount the data "old".
func (c *cluster) newReplicatedSimulation(t *testing.T) *simulation {
	w := c.newSimulation(t)
	w.mountable = []string{"old"}
	w.create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: w.third()}})
	w.disks[w.third()] = &fakeDisk{simulation: w, node: w.third(), live: map[string]string{}, trash: map[string]string{}}
	for name := range w.disks {
		node := w.node(name).DeepCopy()
		node.Annotations = map[string]string{claims.ReplicaSupport: claims.ReplicasSupported}
		node.Labels = map[string]string{corev1.LabelHostname: name}
		node.Spec.Taints = nil
		_, err := w.admin.Update(w.t.Context(), node)
		w.check(err)
		w.setReady(name, corev1.ConditionTrue)
	}
	return w
}

func (w *simulation) node(name string) *corev1.Node {
	node, _ := w.snapshot().Lookup(api.Key{Resource: "nodes", Name: name}).(*corev1.Node)
	return node
}

func (w *simulation) setReady(name string, status corev1.ConditionStatus) {
	node := w.node(name).DeepCopy()
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: status}}
	_, err := w.admin.UpdateStatus(w.t.Context(), node)
	w.check(err)
}

func (w *simulation) ready(name string) bool {
	return w.node(name) != nil && placement.NodeReady(w.node(name))
}

// mirrored creates the claim with a volume that is in sync on the nodes home and other.
func (w *simulation) mirrored(data string) {
	w.existing(data)
	w.setRecord(claims.NewReplication(w.home, w.other, 1))
	w.serveReplicas()
}

// mirroredInUse is mirrored for the data "old", with a running pod that may be evicted.
func (w *simulation) mirroredInUse() {
	w.mirrored("old")
	w.runPod(false)
}

// beginSlowMove moves a volume that is in use to the third node, up to a resync that lasts while slowSync is set.
func (w *simulation) beginSlowMove() {
	w.mirroredInUse()
	w.request(w.third(), moveRequest)
	w.slowSync = true
	for range 4 {
		w.round()
	}
}

// setRecord writes a record with the rights of a controller.
func (w *simulation) setRecord(r claims.Replication) {
	_, err := w.api.As(Identity.User).Update(w.t.Context(), claims.WithReplication(w.volume(), r))
	w.check(err)
}

// commit applies changes to the record.
func (w *simulation) commit(changes ...replicas.Change) {
	for _, c := range changes {
		r, _ := claims.ReplicationOf(w.volume())
		c.Epoch = r.Epoch
		record, err := r.Apply(c, false)
		w.check(err)
		r.Record = record
		w.setRecord(r)
	}
}

// serveReplicas stands in for the nodes' workers and for the replica controller.
func (w *simulation) serveReplicas() {
	v := w.volume()
	if v == nil || !claims.Replicated(v) || v.DeletionTimestamp != nil {
		return
	}
	r, _ := claims.ReplicationOf(v)
	switch {
	case r.InSync && w.ready(r.Secondary) && !w.ready(r.Primary) && !r.Wanted:
		w.commit(replicas.Change{Kind: replicas.Want})
	case r.Wanted && w.ready(r.Secondary):
		if pod := w.pod(); pod != nil && hasStarted(pod) && w.ready(r.Primary) {
			w.fail("the secondary takes over below a running pod")
		}
		w.commit(replicas.Change{Kind: replicas.Promote, Node: r.Secondary})
	case r.Secondary == "" && !claims.Steered(v) && r.Primary == w.home:
		w.commit(replicas.Change{Kind: replicas.Replace, Target: w.other})
	case !r.InSync && w.ready(r.Primary) && w.ready(r.Secondary) && !w.slowSync && !claims.TransferOf(v).BringsData():
		w.disks[r.Secondary].live[w.name] = w.disks[r.Primary].live[w.name]
		w.commit(replicas.Change{Kind: replicas.Join, Node: r.Secondary, Secret: rand.Text()},
			replicas.Change{Kind: replicas.Synced, Node: r.Primary})
	}
	r, _ = claims.ReplicationOf(w.volume())
	if plain := claims.MakePlain(w.volume()); w.ready(r.Primary) {
		r.Reports = map[string]claims.Report{r.Primary: {Promoted: plain == "", Plain: plain}}
		w.setRecord(r)
	}
}

// checkDiscard fails if a node is told to discard a copy that the volume may need.
func (w *simulation) checkDiscard(node string) {
	v := w.volume()
	if r, replicated := claims.ReplicationOf(v); r.Has(node) || replicated && !r.InSync && v.DeletionTimestamp == nil {
		w.fail("the copy on %s is discarded under the record %+v", node, r.Record)
	}
}

// layout is how a transfer of a replicated volume has ended. Nodes are named without the simulation's prefix.
type layout struct {
	State claims.TransferState
	// Nodes has the nodes of the record, Listed the nodes in Copies, and Data the nodes with data.
	Nodes, Listed, Data string
	Mounted             string
	Pod                 bool
}

func (w *simulation) layout() layout {
	v := w.volume()
	r, _ := claims.ReplicationOf(v)
	var data []string
	for name, d := range w.disks {
		if d.live[w.name] != "" {
			data = append(data, name)
		}
	}
	slices.Sort(data)
	short := func(nodes []string) string { return strings.ReplaceAll(strings.Join(nodes, " "), w.name+"-", "") }
	return layout{claims.TransferOf(v).State, short(r.Nodes()), short(claims.CopiesOf(v)), short(data), w.mounted(), w.pod() != nil}
}

// settleReplicas is settle, followed by the time for a resync and the clean-up.
func (w *simulation) settleReplicas() {
	w.settle()
	w.round()
	w.settle()
}

func (w *simulation) deleteClaim() {
	w.delete(w.key(claimsResource))
	for range 6 {
		w.round()
	}
}

const both = "home other"

var replicaScenarios = []struct {
	name   string
	client func(w *simulation)
	want   layout
}{
	{
		"conversion of a volume in use",
		func(w *simulation) {
			w.existing("old")
			w.runPod(false)
			w.request(w.home, claims.Transfer{Kind: claims.Replicate, Secondary: w.third(), Evict: true})
		},
		layout{claims.Done, "home third", "home third", "home third", "old", false},
	},
	{
		"conversion below a running pod",
		func(w *simulation) {
			w.existing("old")
			w.runPod(false)
			w.request(w.home, claims.Transfer{Kind: claims.Replicate})
		},
		layout{claims.Failed, "", "", "home", "old", true},
	},
	{
		"conversion back",
		func(w *simulation) {
			w.mirroredInUse()
			w.request(w.home, claims.Transfer{Kind: claims.Unreplicate, Evict: true})
		},
		layout{claims.Done, "", "", "home", "old", false},
	},
	{
		"conversion back whose eviction is refused",
		func(w *simulation) {
			w.mirrored("old")
			w.runPod(true)
			w.request(w.home, claims.Transfer{Kind: claims.Unreplicate, Evict: true})
		},
		layout{claims.Failed, both, both, both, "old", true},
	},
	{
		"move to the secondary",
		func(w *simulation) {
			w.mirroredInUse()
			w.request(w.other, moveRequest)
		},
		layout{claims.Done, "other home", both, both, "old", false},
	},
	{
		"move to a third node",
		func(w *simulation) {
			w.beginSlowMove()
			if w.pod() == nil || w.mounted() != "old" {
				w.fail("the pod is stopped during the copy")
			}
			w.slowSync = false
		},
		layout{claims.Done, "third home", "home third", "home third", "old", false},
	},
	{
		"move to a node that goes away",
		func(w *simulation) {
			w.beginSlowMove()
			w.setReady(w.third(), corev1.ConditionUnknown)
		},
		layout{claims.Failed, "home third", "home other third", both, "old", true},
	},
	{
		"undelete",
		func(w *simulation) {
			w.disks[w.home].trash[w.name] = "old"
			w.precious = []string{"old"}
			w.request(w.home, claims.Transfer{Kind: claims.Undelete, Trash: true, Replicate: true})
		},
		layout{claims.Done, both, both, both, "old", false},
	},
	{
		"restore after the loss of both nodes",
		func(w *simulation) {
			w.mirrored("older")
			w.mountable = append(w.mountable, "older")
			w.delete(api.Key{Resource: "nodes", Name: w.home})
			w.delete(api.Key{Resource: "nodes", Name: w.other})
			w.request(w.third(), claims.Transfer{Kind: claims.Restore, Snapshot: "old"})
		},
		layout{claims.Done, "third", "home other third", "home other third", "old", false},
	},
	{
		"deletion",
		func(w *simulation) {
			w.mirrored("old")
			w.deleteClaim()
		},
		layout{"", "home", "", "home", "", false}, // the primary moves its own copy to the trash
	},
	{
		"deletion of a retained volume whose primary is away",
		func(w *simulation) {
			w.mirrored("old")
			v := w.volume().DeepCopy()
			v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
			w.update(v)
			w.deleteClaim()
			w.setReady(w.home, corev1.ConditionUnknown)
			w.delete(api.Key{Resource: volumesResource, Name: w.name})
			w.round()
			w.round()
		},
		layout{"", both, "", both, "", false},
	},
}

// TestReplicasKilledAtEveryStep is TestKilledAtEveryStep for replicated volumes.
func TestReplicasKilledAtEveryStep(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		for _, tt := range replicaScenarios {
			c := newCluster(t)
			for at := 0; ; at++ {
				w := c.newReplicatedSimulation(t)
				w.fault = leaderKilled
				w.faultAt = at
				tt.client(w)
				w.settleReplicas()
				if diff := cmp.Diff(tt.want, w.layout()); diff != "" {
					w.fail("%s (-want +got):\n%s", tt.name, diff)
				}
				if w.points <= at {
					break
				}
			}
		}
	})
}

// TestPrimaryDiesAtEveryStep lets the primary die at each point of a transfer, and return later.
func TestPrimaryDiesAtEveryStep(t *testing.T) {
	for _, kind := range []claims.TransferKind{claims.Unreplicate, claims.Handover} {
		faketime.Test(t, func(t *testing.T) {
			c := newCluster(t)
			for at := 1; ; at++ {
				w := c.newReplicatedSimulation(t)
				w.fault = clientActs
				w.faultAt = at
				w.act = func() { w.setReady(w.home, corev1.ConditionUnknown) }
				w.mirroredInUse()
				node := w.home
				if kind == claims.Handover {
					node = w.third()
				}
				w.request(node, claims.Transfer{Kind: kind, Evict: true})
				for range 12 {
					w.round()
				}
				died := w.points >= at
				w.faultAt = 0
				w.setReady(w.home, corev1.ConditionTrue)
				w.settleReplicas()
				got := w.layout()
				arrived := strings.HasPrefix(got.Nodes, "third ") && len(strings.Fields(got.Data)) == 2
				if kind == claims.Unreplicate {
					arrived = got.Nodes == "" && len(strings.Fields(got.Data)) == 1
				}
				if got.State != claims.Done || got.Mounted != "old" || !arrived {
					w.fail("%s has ended as %+v", kind, got)
				}
				if !died {
					break
				}
			}
		})
	}
}

func TestStepOfReplicatedVolume(t *testing.T) {
	type edit = func(*observation)
	down := func(node string) edit { return func(o *observation) { o.nodes[node].Status.Conditions = nil } }
	gone := func(node string) edit { return func(o *observation) { o.nodes[node] = nil } }
	to := func(node string) edit { return func(o *observation) { o.transfer.To = node } }
	stale := func(o *observation) { o.replication.InSync = false }
	alone := func(o *observation) { o.replication.Record = o.replication.OnlyOn("n1") }
	failed := func(o *observation) { o.replication.Failed = true }
	unverified := func(o *observation) { o.replication.Unverified = 100 }
	wanted := func(o *observation) { o.replication.Wanted = true }
	declined := func(o *observation) { o.replication.Declined = o.replication.Epoch }
	former := func(o *observation) { claims.SetCopies(o.volume, []string{"n3"}) }
	sibling := func(o *observation) { o.siblingSyncs = true }
	reports := func(r claims.Report) edit { return func(o *observation) { o.replication.Reports["n1"] = r } }
	running := func(o *observation) {
		o.pods = []*corev1.Pod{newPod("db", "n1", "data")}
		o.pods[0].Status.Phase = corev1.PodRunning
	}
	for _, tt := range []struct {
		name  string
		state claims.TransferState
		edits []edit
		want  action
	}{
		{"the secondary is no obsolete copy", claims.Done, nil, rest},
		{"a former copy goes", claims.Done, []edit{former}, clean},
		{"a former copy stays until the secondary is in sync", claims.Done, []edit{former, stale}, rest},
		{"a former copy stays after a restore", claims.Done, []edit{former, unverified}, rest},

		{"the snapshot is on the primary", claims.Reverting, []edit{to("n1")}, revert},
		{"the snapshot is on the secondary", claims.Reverting, []edit{to("n2")}, want},
		{"the snapshot's node has a stale copy", claims.Reverting, []edit{to("n2"), stale}, wait},
		{"the snapshot is on a third node", claims.Reverting, []edit{to("n3")}, replace},
		{"the snapshot's node goes away", claims.Reverting, []edit{to("n2"), down("n2")}, giveUp},
		{"the snapshot's node was removed", claims.Reverting, []edit{to("n3"), gone("n3")}, giveUp},

		{"the secondary stays while the primary is away", claims.Syncing, []edit{to("n3"), down("n1")}, stall},
		{"the secondary stays while the primary starts", claims.Syncing, []edit{to("n3"), reports(claims.Report{})}, wait},
		{"the pods run until all their claims are in sync", claims.Syncing, []edit{to("n2"), sibling}, wait},
		{"a running pod", claims.Promoting, []edit{to("n2"), running}, giveUp},
		{"a pod on a lost primary", claims.Promoting, []edit{to("n2"), running, down("n1")}, want},
		{"a restored record", claims.Promoting, []edit{to("n2"), unverified}, stall},
		{"the secondary does not take over", claims.Promoting, []edit{to("n2"), wanted, declined}, giveUp},
		{"a cancelled handover takes effect", claims.Syncing, []edit{to("n1"), wanted}, wait},

		{"a failed primary keeps its secondary", claims.Dropping, []edit{failed}, stall},
		{"a lost primary keeps its secondary", claims.Dropping, []edit{down("n1")}, stall},
		{"the image is not plain yet", claims.Unreplicating, []edit{alone}, wait},
		{"the image was plain for an earlier request", claims.Unreplicating, []edit{alone, reports(claims.Report{Plain: "other"})}, wait},
		{"the image is plain", claims.Unreplicating, []edit{alone, reports(claims.Report{Plain: "id"})}, write},
	} {
		o := observation{
			volume:   claims.LocalVolume("pv", newClaim("data", "pv"), localClass, "n1"),
			transfer: claims.Transfer{ID: "id", State: tt.state},
			replication: claims.Replication{
				Record:  replicas.Record{Epoch: 7, Primary: "n1", Secondary: "n2", Secret: "s", InSync: true},
				Reports: map[string]claims.Report{"n1": {Promoted: true}},
			},
			nodes: map[string]*corev1.Node{},
		}
		for _, name := range []string{"n1", "n2", "n3"} {
			ready := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionTrue}
			o.nodes[name] = &corev1.Node{Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{ready}}}
		}
		for _, apply := range tt.edits {
			apply(&o)
		}
		o.volume = claims.WithReplication(o.volume, o.replication)
		if got := step(o); got.action != tt.want {
			t.Errorf("%s: got %q (%s), want %q", tt.name, got.action, got.reason, tt.want)
		}
	}
}
