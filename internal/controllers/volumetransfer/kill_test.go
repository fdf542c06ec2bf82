package volumetransfer

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// existing creates the claim with a volume on the node home. The volume has data unless they are "".
func (w *simulation) existing(data string) {
	claim := w.create(newClaim(w.name, w.name)).(*corev1.PersistentVolumeClaim)
	v := claims.LocalVolume(w.name, claim, localClass, w.home)
	if data != "" {
		v.Annotations[claims.HasData] = "true"
		w.disks[w.home].live[w.name] = data
		w.precious = append(w.precious, data)
	}
	w.create(v)
	w.bind()
}

// request makes a request as a client does, with one write.
func (w *simulation) request(node string, t claims.Transfer) {
	if v := w.volume(); v != nil {
		next, err := claims.Begin(v, node, t)
		w.check(err)
		w.update(next)
		return
	}
	claim := newClaim(w.name, w.name)
	t.Claim = &corev1.PersistentVolumeClaimTemplate{Spec: claim.Spec}
	v, err := claims.Begin(claims.LocalVolume(w.name, claim, localClass, node), node, t)
	w.check(err)
	w.create(v)
}

// requestReplacement requests the undelete of "old", for a claim whose pod uses "since" on the node other.
func (w *simulation) requestReplacement() {
	name := w.name + "-since"
	claim := w.create(newClaim(w.name, name)).(*corev1.PersistentVolumeClaim)
	w.create(claims.LocalVolume(name, claim, localClass, w.other))
	w.bind()
	w.create(newPod(w.name, w.other, w.name))
	w.disks[w.other].live[name] = "since"
	w.disks[w.home].trash[w.name] = "old"
	w.precious = []string{"old", "since"}
	w.request(w.home, claims.Transfer{Kind: claims.Undelete, Trash: true, Evict: true, Replaces: claim.UID})
}

var replacedOutcome = outcome{State: claims.Done, Mounted: "old", Home: "old", Claim: true}

// requestClone requests a copy of a volume that has data on the node other.
func (w *simulation) requestClone(data string) {
	name := w.name + "-source"
	source := claims.LocalVolume(name, newClaim(name, name), localClass, w.other)
	source.Annotations[claims.HasData] = "true"
	w.create(source)
	w.disks[w.other].live[name] = data
	w.existing("")
	w.request(w.home, claims.Transfer{Kind: claims.Clone, Source: name})
}

// upload uploads data for longer than the controller would wait for an idle node.
func (w *simulation) upload(data string) { w.uploadFor(claims.TransferOf(w.volume()).ID, data) }

// uploadFor is upload for the import with an ID. Like a node, it drops the data of any other import.
func (w *simulation) uploadFor(id, data string) {
	d := w.disks[w.home]
	d.uploading = true
	for range 5 {
		w.round()
	}
	d.uploading = false
	if !claims.TransferOf(w.volume()).Receives(id) {
		return
	}
	d.replace(w.name, data)
	w.precious = append(w.precious, data)
	w.round()
}

// runPod starts a pod on the node home. If protected is set, a budget forbids its eviction.
func (w *simulation) runPod(protected bool) {
	pod := newPod(w.name, w.home, w.name)
	pod.Labels = map[string]string{"app": w.name}
	pod = w.create(pod).(*corev1.Pod).DeepCopy()
	pod.Status.Phase = corev1.PodRunning
	pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	_, err := w.admin.UpdateStatus(w.t.Context(), pod)
	w.check(err)
	if protected {
		w.create(&policyv1.PodDisruptionBudget{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: w.name},
			Spec: policyv1.PodDisruptionBudgetSpec{
				MinAvailable: new(intstr.FromInt32(1)),
				Selector:     &metav1.LabelSelector{MatchLabels: pod.Labels},
			},
		})
	}
}

func (w *simulation) delete(key api.Key) {
	w.check(w.admin.Delete(w.t.Context(), key, metav1.DeleteOptions{}))
}

// outcome is how a transfer has ended.
type outcome struct {
	State claims.TransferState
	// Mounted has the data with which a pod starts. Home and Other have the volume's data on the two nodes.
	Mounted, Home, Other string
	Claim, Pod           bool
	// Retained means that the volume's data would not go to the trash.
	Retained bool
}

func (w *simulation) outcome() outcome {
	v := w.volume()
	return outcome{
		State:    claims.TransferOf(v).State,
		Mounted:  w.mounted(),
		Home:     w.disks[w.home].live[w.name],
		Other:    w.disks[w.other].live[w.name],
		Claim:    w.claim() != nil,
		Pod:      w.pod() != nil,
		Retained: v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain,
	}
}

var (
	moveRequest     = claims.Transfer{Kind: claims.Move, Evict: true}
	importRequest   = claims.Transfer{Kind: claims.Import}
	restoreRequest  = claims.Transfer{Kind: claims.Restore, Snapshot: "new", Evict: true}
	undeleteRequest = claims.Transfer{Kind: claims.Undelete, Trash: true}
)

// scenarios has what clients do. Each client is killed when its function returns.
var scenarios = []struct {
	name      string
	client    func(w *simulation)
	mountable []string
	want      outcome
}{
	{
		"move of a volume in use to a node with stale data",
		func(w *simulation) {
			w.existing("old")
			w.runPod(false)
			w.disks[w.other].live[w.name] = "stale"
			w.request(w.other, moveRequest)
		},
		[]string{"old"},
		outcome{State: claims.Done, Mounted: "old", Other: "old", Claim: true},
	},
	{
		"move of an unused volume",
		func(w *simulation) {
			w.existing("")
			w.request(w.other, moveRequest)
		},
		[]string{empty},
		outcome{State: claims.Done, Mounted: empty, Claim: true},
	},
	{
		"move back, at any stage of a move",
		func(w *simulation) {
			w.existing("old")
			w.request(w.other, moveRequest)
			w.round()
			w.round()
			w.request(w.home, moveRequest)
		},
		[]string{"old"},
		outcome{State: claims.Done, Mounted: "old", Home: "old", Claim: true},
	},
	{
		"move from a lost node to a node with a copy",
		func(w *simulation) {
			w.existing("old")
			w.disks[w.other].live[w.name] = "older"
			w.delete(api.Key{Resource: "nodes", Name: w.home})
			w.request(w.other, moveRequest)
		},
		[]string{"older"},
		outcome{State: claims.Done, Mounted: "older", Home: "old", Other: "older", Claim: true},
	},
	{
		"deletion of a volume that is to move",
		func(w *simulation) {
			w.existing("old")
			w.request(w.other, moveRequest)
			w.delete(api.Key{Resource: volumesResource, Name: w.name})
			for range 4 {
				w.round()
			}
		},
		[]string{"old"},
		outcome{State: claims.Failed, Mounted: "old", Home: "old", Claim: true},
	},
	{
		"the only copy seems obsolete",
		func(w *simulation) {
			w.existing("old")
			v := w.volume().DeepCopy()
			claims.SetCopies(v, []string{w.home, w.other})
			w.update(v)
			w.disks[w.other].live, w.disks[w.home].live = w.disks[w.home].live, w.disks[w.other].live
			w.round()
			w.request(w.other, moveRequest)
		},
		[]string{"old"},
		outcome{State: claims.Done, Mounted: "old", Other: "old", Claim: true},
	},
	{
		"copy",
		func(w *simulation) {
			w.requestClone("new")
		},
		[]string{"new"},
		outcome{State: claims.Done, Mounted: "new", Home: "new", Claim: true},
	},
	{
		"import for a new claim",
		func(w *simulation) {
			w.request(w.home, importRequest)
			w.upload("new")
			w.update(claims.Advance(w.volume()))
		},
		[]string{"new"},
		outcome{State: claims.Done, Mounted: "new", Home: "new", Claim: true},
	},
	{
		"import for a new claim, killed after the upload",
		func(w *simulation) {
			w.request(w.home, importRequest)
			w.upload("new")
		},
		[]string{"new"},
		outcome{State: claims.Done, Mounted: "new", Home: "new", Claim: true},
	},
	{
		"import for a new claim, killed before the upload",
		func(w *simulation) { w.request(w.home, importRequest) },
		nil,
		outcome{State: claims.Removing, Retained: true},
	},
	{
		"import over data",
		func(w *simulation) {
			w.existing("old")
			w.request(w.home, importRequest)
			w.upload("new")
			w.update(claims.Advance(w.volume()))
		},
		[]string{"new"},
		outcome{State: claims.Done, Mounted: "new", Home: "new", Claim: true},
	},
	{
		"import over data that are in use",
		func(w *simulation) {
			w.existing("old")
			w.runPod(false)
			w.request(w.home, claims.Transfer{Kind: claims.Import, Evict: true})
			for range 5 {
				if claims.TransferOf(w.volume()).State == claims.Evicting {
					w.round()
				}
			}
			w.upload("new")
			w.update(claims.Advance(w.volume()))
		},
		[]string{"new"},
		outcome{State: claims.Done, Mounted: "new", Home: "new", Claim: true},
	},
	{
		"import over data, killed after the upload",
		func(w *simulation) {
			w.existing("old")
			w.request(w.home, importRequest)
			w.upload("new")
		},
		[]string{"new"},
		outcome{State: claims.Failed, Mounted: "new", Home: "new", Claim: true},
	},
	{
		"import over data, killed before the upload",
		func(w *simulation) {
			w.existing("old")
			w.request(w.home, importRequest)
		},
		[]string{"old"},
		outcome{State: claims.Failed, Mounted: "old", Home: "old", Claim: true},
	},
	{
		"import over data, whose upload comes after it was given up",
		func(w *simulation) {
			w.existing("old")
			w.request(w.home, importRequest)
			w.settle()
			w.upload("late")
		},
		[]string{"old"},
		outcome{State: claims.Failed, Mounted: "old", Home: "old", Claim: true},
	},
	{
		"import over data, whose upload comes after another import has replaced it",
		func(w *simulation) {
			w.existing("old")
			w.request(w.home, importRequest)
			first := claims.TransferOf(w.volume()).ID
			w.request(w.home, importRequest)
			w.uploadFor(first, "late")
		},
		[]string{"old"},
		outcome{State: claims.Failed, Mounted: "old", Home: "old", Claim: true},
	},
	{
		"restore of a volume in use",
		func(w *simulation) {
			w.existing("old")
			w.runPod(false)
			w.request(w.home, restoreRequest)
		},
		[]string{"new"},
		outcome{State: claims.Done, Mounted: "new", Home: "new", Claim: true},
	},
	{
		"restore whose eviction is refused",
		func(w *simulation) {
			w.existing("old")
			w.runPod(true)
			w.request(w.home, restoreRequest)
		},
		[]string{"old"},
		outcome{State: claims.Failed, Mounted: "old", Home: "old", Claim: true, Pod: true},
	},
	{
		"restore on another node after a loss",
		func(w *simulation) {
			w.existing("old")
			w.delete(api.Key{Resource: "nodes", Name: w.home})
			w.request(w.other, restoreRequest)
		},
		[]string{"new"},
		outcome{State: claims.Done, Mounted: "new", Home: "old", Other: "new", Claim: true},
	},
	{
		"restore for a new claim",
		func(w *simulation) { w.request(w.home, restoreRequest) },
		[]string{"new"},
		outcome{State: claims.Done, Mounted: "new", Home: "new", Claim: true},
	},
	{
		"restore for a claim that a chart creates meanwhile",
		func(w *simulation) {
			w.request(w.home, restoreRequest)
			w.create(newClaim(w.name, ""))
		},
		[]string{"new"},
		outcome{State: claims.Done, Mounted: "new", Home: "new", Claim: true},
	},
	{
		"undelete",
		func(w *simulation) {
			w.disks[w.home].trash[w.name] = "old"
			w.precious = []string{"old"}
			w.request(w.home, undeleteRequest)
		},
		[]string{"old"},
		outcome{State: claims.Done, Mounted: "old", Home: "old", Claim: true},
	},
	{
		"undelete into a claim that was created again, and is in use on another node",
		func(w *simulation) { w.requestReplacement() },
		[]string{"since", "old"},
		replacedOutcome,
	},
	{
		"undelete of data that have expired",
		func(w *simulation) { w.request(w.home, undeleteRequest) },
		nil,
		outcome{State: claims.Removing, Retained: true},
	},
	{
		"undelete beside other data of the volume",
		func(w *simulation) {
			w.disks[w.home].trash[w.name] = "old"
			w.disks[w.home].live[w.name] = "other"
			w.precious = []string{"old", "other"}
			w.request(w.home, undeleteRequest)
		},
		nil,
		outcome{State: claims.Removing, Home: "other", Retained: true},
	},
	{
		"undelete while the claim's name is taken",
		func(w *simulation) {
			w.disks[w.home].trash[w.name] = "old"
			w.precious = []string{"old"}
			w.request(w.home, undeleteRequest)
			w.create(newClaim(w.name, "another"))
		},
		nil,
		outcome{State: claims.Failed, Home: "old", Claim: true, Retained: true},
	},
}

// TestKilledAtEveryStep runs each scenario with each fault before and after each effect of the controller.
// The last copy of the data must never go, no pod may start with wrong data, and the outcome must be the
// same.
func TestKilledAtEveryStep(t *testing.T) {
	for _, tt := range scenarios {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				c := newCluster(t)
				// run returns the number of points. With faultAt 0, there is no fault.
				run := func(f fault, faultAt int) int {
					w := c.newSimulation(t)
					w.fault = f
					w.faultAt = faultAt
					w.mountable = tt.mountable
					tt.client(w)
					w.settle()
					if diff := cmp.Diff(tt.want, w.outcome()); diff != "" {
						w.fail("outcome (-want +got):\n%s", diff)
					}
					return w.points
				}
				points := run("no fault", 0)
				if points == 0 {
					t.Fatal("the controller has done nothing")
				}
				for at := 1; at <= points; at++ {
					run(leaderKilled, at)
					run(callFails, at)
				}
				t.Logf("%d points", points)
			})
		})
	}
}

// TestMoveBackAtEveryStep moves a volume back while the controller is at each point of the first move. The
// result of a step must not count for the request that has replaced it.
func TestMoveBackAtEveryStep(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newCluster(t)
		for at := 1; ; at++ {
			w := c.newSimulation(t)
			w.fault = clientActs
			w.faultAt = at
			w.act = func() { w.request(w.home, moveRequest) }
			w.mountable = []string{"old"}
			w.existing("old")
			w.request(w.other, moveRequest)
			w.settle()
			if w.points < at { // the first move has ended before this point
				return
			}
			want := outcome{State: claims.Done, Mounted: "old", Home: "old", Claim: true}
			if diff := cmp.Diff(want, w.outcome()); diff != "" {
				w.fail("outcome (-want +got):\n%s", diff)
			}
		}
	})
}

// TestApplyAtEveryStep creates the claim if it is missing, as a GitOps tool does, at each point of an
// undelete. The claim must get the deleted data all the same.
func TestApplyAtEveryStep(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newCluster(t)
		created := 0
		for at := 1; ; at++ {
			w := c.newSimulation(t)
			w.fault = clientActs
			w.faultAt = at
			w.act = func() {
				if w.claim() == nil {
					w.create(newClaim(w.name, ""))
					created++
				}
			}
			w.mountable = []string{"since", "old"}
			w.requestReplacement()
			w.settle()
			if diff := cmp.Diff(replacedOutcome, w.outcome()); diff != "" {
				w.fail("outcome (-want +got):\n%s", diff)
			}
			former, err := getVolume(w.snapshot(), w.name+"-since")
			if err != nil || former.Annotations[claims.Replaced] == "" {
				w.fail("the former volume is %v, %v; want it marked as replaced", former, err)
			}
			if w.points < at {
				break
			}
		}
		if created == 0 {
			t.Error("the claim was never missing")
		}
	})
}

// TestDeletedClaimEndsRestore also checks that the controller, which watches only volumes, is woken.
func TestDeletedClaimEndsRestore(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := newCluster(t).newSimulation(t)
		w.mountable = []string{"old"}
		w.existing("old")
		retained := w.volume().DeepCopy()
		retained.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
		w.update(retained)
		w.request(w.home, claims.Transfer{Kind: claims.Restore, Snapshot: "new"})
		current := func() progress {
			s := w.snapshot()
			r, _ := s.Get(api.Key{Resource: volumesResource, Name: w.name})
			return progressOf(s, r)
		}
		before := current()

		w.delete(w.key(claimsResource))
		if deleting := w.claim(); deleting != nil {
			claim := deleting.DeepCopy()
			claim.Finalizers = nil
			_, err := w.admin.Update(t.Context(), claim)
			w.check(err)
		}
		w.bind()
		if current() == before {
			t.Errorf("the progress is still %+v, so nothing wakes the controller", before)
		}
		w.settle()
		want := outcome{State: claims.Failed, Home: "old", Retained: true}
		if diff := cmp.Diff(want, w.outcome()); diff != "" {
			t.Errorf("outcome (-want +got):\n%s", diff)
		}
	})
}

func TestCopyEndsWhenItsSourceChangesNamespace(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := newCluster(t).newSimulation(t)
		w.requestClone("foreign")
		source, err := getVolume(w.snapshot(), w.name+"-source")
		w.check(err)
		source = source.DeepCopy()
		source.Spec.ClaimRef.Namespace = "other"
		w.update(source)
		w.settle()
		if diff := cmp.Diff(outcome{State: claims.Failed, Claim: true}, w.outcome()); diff != "" {
			t.Errorf("outcome (-want +got):\n%s", diff)
		}
	})
}

func TestLargeSourceIsPausedOnce(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := newCluster(t).newSimulation(t)
		w.mountable = []string{"new"}
		w.requestClone("new")
		source := w.disks[w.other]
		source.large = true
		w.round()
		w.round()
		source.large = false // its pods have stopped
		w.settle()
		if diff := cmp.Diff([]time.Duration{clonePause, 0, 0}, source.pauses); diff != "" {
			t.Errorf("pauses of the source (-want +got):\n%s", diff)
		}
		if got := w.mounted(); got != "new" {
			t.Errorf("a pod starts with %q, want the source's data", got)
		}
	})
}

func TestRewoundMoveEndsIfNeitherNodeHasTheData(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := newCluster(t).newSimulation(t)
		w.existing("old")
		w.request(w.other, claims.Transfer{Kind: claims.Move})
		w.update(claims.WithHold(w.volume(), claims.Hold{Reason: claims.Searching}))
		home := w.disks[w.home]
		home.live, home.trash = home.trash, home.live
		w.rounds(3)
		if got := claims.TransferOf(w.volume()); got.State != claims.Failed {
			t.Errorf("the transfer is %+v, want it given up, so that the search can begin", got)
		}
	})
}
