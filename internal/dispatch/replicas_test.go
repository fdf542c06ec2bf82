package dispatch_test

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/dispatch"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// follower is a member's store with the faults of a member that does not lead.
type follower struct {
	*store.Local
	// behind, if set, answers the reads that accept any revision.
	behind *store.Snapshot
	// beforeCommit runs once, before the next commit.
	beforeCommit func()
	// late makes the next commit succeed without an answer.
	late bool
}

func (f *follower) Snapshot(ctx context.Context, at store.At) (*store.Snapshot, error) {
	if f.behind != nil && at.Level == store.Any {
		return f.behind, nil
	}
	return f.Local.Snapshot(ctx, at)
}

func (f *follower) Commit(ctx context.Context, c store.Command) (uint64, error) {
	if before := f.beforeCommit; before != nil {
		f.beforeCommit = nil
		before()
	}
	revision, err := f.Local.Commit(ctx, c)
	if f.late {
		f.late = false
		return 0, apierr.New(apierr.ErrTimeout, "the leader did not answer")
	}
	return revision, err
}

// replicaCluster has the volume v, and the ready nodes a, b and c.
type replicaCluster struct {
	*member
	follower *follower
	caller   api.User
	rewound  uint64
}

// inSync is the record with which the tests begin.
var inSync = replicas.Record{Epoch: 7, Primary: "a", Secondary: "b", Secret: "S", InSync: true}

// newReplicaCluster needs fake time, because a busy machine can exceed the time limit of a call.
func newReplicaCluster(t *testing.T, r replicas.Record) *replicaCluster {
	t.Helper()
	codec := api.NewCodec(kinds.Table(), 1<<20)
	c := &replicaCluster{member: &member{t: t, codec: codec, store: store.NewLocal(codec)}}
	c.follower = &follower{Local: c.store}
	server := testcluster.New(t, apiserver.Config{Store: c.follower, Codec: codec})
	c.nodes = dispatch.New(dispatch.Config{
		Store:    c.follower,
		As:       func(u api.User) dispatch.APIWriter { return server.As(u) },
		Identify: func(context.Context) (api.User, error) { return c.caller, nil },
		Rewound:  func(*store.Snapshot) uint64 { return c.rewound },
	})
	for _, name := range []string{"a", "b", "c"} {
		c.setReady(name, corev1.ConditionTrue)
	}
	claim := &corev1.PersistentVolumeClaim{}
	claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	v := claims.LocalVolume("v", claim, &storagev1.StorageClass{}, "a")
	if _, err := server.As(testcluster.Admin).Create(t.Context(), v); err != nil {
		t.Fatal(err)
	}
	if r.Epoch != 0 {
		c.write(claims.WithReplication(c.volume(), claims.Replication{ID: "X", Record: r}))
	}
	return c
}

func (c *replicaCluster) setReady(node string, status corev1.ConditionStatus) {
	ready := corev1.NodeCondition{Type: corev1.NodeReady, Status: status}
	c.write(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: node}, Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{ready}}})
}

func (c *replicaCluster) snapshot() *store.Snapshot {
	snap, err := c.store.Snapshot(c.t.Context(), store.At{})
	if err != nil {
		c.t.Fatal(err)
	}
	return snap
}

func (c *replicaCluster) volume() *corev1.PersistentVolume {
	return c.snapshot().Lookup(api.Key{Resource: "persistentvolumes", Name: "v"}).(*corev1.PersistentVolume)
}

func (c *replicaCluster) stored() claims.Replication {
	r, _ := claims.ReplicationOf(c.volume())
	return r
}

func (c *replicaCluster) edit(change func(*claims.Replication)) {
	r := c.stored()
	change(&r)
	c.write(claims.WithReplication(c.volume(), r))
}

func (c *replicaCluster) json(value any) []byte {
	text, err := json.Marshal(value)
	if err != nil {
		c.t.Fatal(err)
	}
	return text
}

func (c *replicaCluster) call(id string, change replicas.Change) (*internalv1.ChangeReplicaResponse, error) {
	c.caller = api.User{Name: authz.NodePrefix + change.Node, Groups: []string{authz.Nodes}}
	return c.nodes.ChangeReplica(c.t.Context(), &internalv1.ChangeReplicaRequest{
		Volume: "v", Id: id, Kind: string(change.Kind), Epoch: change.Epoch, Secret: change.Secret, Stored: c.json(change.Stored),
	})
}

// expect makes a call, whose refusal must contain a text, or be empty like the text. The answer must have the stored record.
func (c *replicaCluster) expect(id string, change replicas.Change, refusal string) {
	c.t.Helper()
	before := c.volume().ResourceVersion
	answer, err := c.call(id, change)
	if err != nil || !strings.Contains(answer.GetRefusal(), refusal) || (answer.GetRefusal() == "") != (refusal == "") {
		c.t.Fatalf("%+v: refusal %q, error %v; want the refusal %q", change, answer.GetRefusal(), err, refusal)
	}
	if got, want := string(answer.GetReplication()), string(c.json(c.stored())); got != want {
		c.t.Errorf("%+v: the answer has %s, and the volume %s", change, got, want)
	}
	if answer.GetConflict() != (refusal == conflict) || refusal != "" && c.volume().ResourceVersion != before {
		c.t.Errorf("%+v: conflict %t, revision %s after %s", change, answer.GetConflict(), c.volume().ResourceVersion, before)
	}
}

func (c *replicaCluster) report(node, id string, report claims.Report) error {
	c.caller = api.User{Name: authz.NodePrefix + node, Groups: []string{authz.Nodes}}
	_, err := c.nodes.ReportReplica(c.t.Context(), &internalv1.ReportReplicaRequest{Volume: "v", Id: id, Report: c.json(report)})
	return err
}

const conflict = "the record has changed"

var (
	alone   = replicas.Change{Kind: replicas.Alone, Node: "a", Epoch: 7}
	promote = replicas.Change{Kind: replicas.Promote, Node: "b", Epoch: 7}
)

func want(r *claims.Replication) { r.Wanted = true }

func TestPromoteMovesTheAffinityInOneWrite(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newReplicaCluster(t, inSync)
		c.expect("X", promote, "not asked")
		c.edit(want)
		before := c.snapshot().Revision()
		c.expect("X", promote, "")
		if v := c.volume(); claims.LocalNode(v) != "b" || c.snapshot().Revision() != before+1 {
			t.Errorf("the affinity names %s after %d writes, want b after 1", claims.LocalNode(v), c.snapshot().Revision()-before)
		}
		c.expect("X", alone, conflict)
		c.expect("X", replicas.Change{Kind: replicas.Alone, Node: "a", Epoch: 8}, "may not make")
	})
}

func TestPrimaryContinuesUnlessTheSecondaryIsReady(t *testing.T) {
	for name, notReady := range map[string]func(*replicaCluster){
		"lost":     func(c *replicaCluster) { c.setReady("b", corev1.ConditionUnknown) },
		"declined": func(c *replicaCluster) { c.edit(func(r *claims.Replication) { r.Declined = r.Epoch }) },
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				c := newReplicaCluster(t, inSync)
				c.edit(want)
				c.expect("X", alone, "taking over")
				notReady(c)
				c.expect("X", alone, "")
				c.expect("X", promote, conflict)
			})
		})
	}
}

func TestCallsOnAMemberThatIsBehind(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newReplicaCluster(t, inSync)
		c.follower.behind = c.snapshot()
		c.edit(want)
		c.expect("X", promote, "")
		c.expect("X", alone, conflict)
	})
}

func TestCallThatLosesARace(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newReplicaCluster(t, inSync)
		c.follower.beforeCommit = func() { c.edit(func(r *claims.Replication) { r.Reports = map[string]claims.Report{"b": {Port: 1}} }) }
		c.expect("X", alone, "")
		if r := c.stored(); r.InSync || r.Reports["b"].Port != 1 {
			t.Errorf("after a race with a report: %+v, want both changes", r)
		}

		// The same change by an earlier call does not answer this call.
		second := replicas.Change{Kind: replicas.Alone, Node: "a", Epoch: 8}
		c.follower.beforeCommit = func() { c.expect("X", second, "") }
		if answer, err := c.call("X", second); err != nil || !answer.GetConflict() {
			t.Errorf("after a race with the same call: %v, %v; want a conflict", answer, err)
		}
	})
}

func TestLateCommitIsNoSuccess(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newReplicaCluster(t, inSync)
		c.follower.late = true
		if answer, err := c.call("X", alone); !errors.Is(err, apierr.ErrTimeout) || c.stored().Epoch != 8 {
			t.Errorf("got %v, %v at epoch %d; want a timeout at epoch 8", answer, err, c.stored().Epoch)
		}
		c.expect("X", alone, conflict)
	})
}

func TestLyingNodes(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newReplicaCluster(t, replicas.Record{Epoch: 7, Primary: "a", Secondary: "b"})
		before := c.snapshot().Revision()
		if answer, err := c.call("X", replicas.Change{Kind: replicas.Start, Node: "c"}); !errors.Is(err, apierr.ErrForbidden) {
			t.Errorf("a third node's change: %v, %v", answer, err)
		}
		if err := c.report("c", "X", claims.Report{Port: 1}); !errors.Is(err, apierr.ErrForbidden) {
			t.Errorf("a third node's report: %v", err)
		}
		c.caller = api.User{Name: "a", Groups: []string{authz.Masters}}
		if _, err := c.nodes.ChangeReplica(t.Context(), &internalv1.ChangeReplicaRequest{Volume: "v"}); !errors.Is(err,
			apierr.ErrForbidden) {
			t.Errorf("a user's change: %v", err)
		}
		for _, kind := range []replicas.Kind{replicas.Want, replicas.Replace, replicas.Force, replicas.Synced, "Unknown"} {
			c.expect("X", replicas.Change{Kind: kind, Node: "b", Epoch: 7}, "may not make")
		}
		c.expect("Y", alone, conflict)
		c.expect("X", replicas.Change{Kind: replicas.Verify, Node: "b", Stored: replicas.Record{Epoch: 9, Primary: "b"}}, conflict)
		join := replicas.Change{Kind: replicas.Join, Node: "b", Epoch: 7, Secret: "x --y"}
		if _, err := c.call("X", join); !errors.Is(err, apierr.ErrInvalid) {
			t.Errorf("a secret with an option: %v", err)
		}
		if c.snapshot().Revision() != before {
			t.Errorf("the volume has changed to %+v", c.stored())
		}
	})
}

func TestReports(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newReplicaCluster(t, inSync)
		err := errors.Join(c.report("b", "X", claims.Report{Port: 1, Problem: "a\nb"}), c.report("a", "Y", claims.Report{Port: 2}))
		limited := claims.Report{Port: 1, Problem: "a b"}
		if r := c.stored(); err != nil || r.Record != inSync || len(r.Reports) != 1 || r.Reports["b"] != limited {
			t.Errorf("got %+v, %v; want the same record with the report of b", r, err)
		}

		// A former node learns that it was replaced, and can change nothing.
		c.edit(func(r *claims.Replication) { r.Record = replicas.Record{Epoch: 8, Primary: "a", Secondary: "c"} })
		c.expect("X", replicas.Change{Kind: replicas.Join, Node: "b", Epoch: 8, Secret: "T"}, "may not make")
		if err := c.report("b", "X", claims.Report{Port: 3}); err != nil || len(c.stored().Reports) != 0 {
			t.Errorf("a former node's report: %+v, %v", c.stored().Reports, err)
		}
	})
}

func verify(node string, restore uint64, stored replicas.Record) replicas.Change {
	return replicas.Change{Kind: replicas.Verify, Node: node, Epoch: restore, Stored: stored}
}

func TestVerifyFindsALaterReplication(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newReplicaCluster(t, inSync.Restored(100))
		c.expect("X", alone, "restored")
		c.expect("X", verify("b", 100, replicas.Record{Epoch: 100, Primary: "b"}), "later than the restore")
		c.expect("W", verify("a", 100, replicas.Record{Epoch: 3, Primary: "c"}), "")
		if r := c.stored(); r.ID != "X" || r.Primary != "a" {
			t.Fatalf("an earlier replication was adopted: %+v", r)
		}
		c.expect("Y", verify("b", 100, replicas.Record{Epoch: 50, Primary: "b"}), "")
		if r := c.stored(); r.ID != "Y" || r.Record != (replicas.Record{Epoch: 100, Primary: "b"}) {
			t.Errorf("got %+v, want replication Y on b at epoch 100", r)
		}
	})
}

func TestRestoreToBeforeTheConversion(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newReplicaCluster(t, replicas.Record{})
		stale := replicas.Record{Epoch: 1, Primary: "a", Secondary: "b", Secret: "S", InSync: true}
		later := replicas.Record{Epoch: 2, Primary: "b", Secondary: "a"}
		c.expect("X", verify("a", 0, stale), "not replicated")
		c.rewound = 1
		if _, err := c.call("X", verify("b", 0, later)); !errors.Is(err, apierr.ErrForbidden) {
			t.Errorf("a node that the volume does not name: %v", err)
		}
		c.expect("X", replicas.Change{Kind: replicas.Start, Node: "a", Epoch: 1}, "not replicated")
		c.expect("X", verify("a", 0, stale), "")
		c.expect("X", replicas.Change{Kind: replicas.Start, Node: "a", Epoch: 1}, "restored")
		restore := c.stored().Unverified
		c.expect("X", verify("b", restore, later), "")
		c.expect("X", verify("a", restore, stale), "")
		if r := c.stored(); r.Record != (replicas.Record{Epoch: restore, Primary: "b", Secondary: "a"}) || claims.Home(c.volume()) != "b" {
			t.Errorf("got %+v on node %s, want the primary b at epoch %d", r, claims.Home(c.volume()), restore)
		}
	})
}

// A lying node could otherwise give any node a replica and a link, in spite of taints and allowedTopologies.
func TestVerifyGivesNoCopyToAnUnknownNode(t *testing.T) {
	named := func(epoch uint64, primary, secondary string) replicas.Record {
		return replicas.Record{Epoch: epoch, Primary: primary, Secondary: secondary, Secret: "S", InSync: true}
	}
	// Each start lets node a name the nodes of a record, and returns the record's ID.
	starts := map[string]func(t *testing.T, primary, secondary string) (*replicaCluster, string){
		"a local volume": func(t *testing.T, primary, secondary string) (*replicaCluster, string) {
			c := newReplicaCluster(t, replicas.Record{})
			c.rewound = 1
			c.expect("X", verify("a", 0, named(1, primary, secondary)), "")
			return c, "X"
		},
		"a replicated volume, in two steps": func(t *testing.T, primary, secondary string) (*replicaCluster, string) {
			c := newReplicaCluster(t, replicas.Record{Epoch: 7, Primary: "a"}.Restored(100))
			c.expect("X", verify("a", 100, named(8, primary, secondary)), "")
			c.expect("Y", verify("a", 100, named(9, primary, secondary)), "")
			return c, "Y"
		},
	}
	onlyOnA := func(t *testing.T, v *corev1.PersistentVolume) {
		t.Helper()
		r, _ := claims.ReplicationOf(v)
		if want := (replicas.Record{Epoch: r.Epoch, Primary: "a"}); r.Record != want || len(claims.Holders(v)) != 1 {
			t.Errorf("got %+v on the nodes %v, want %+v on a alone", r.Record, claims.Holders(v), want)
		}
	}
	for name, start := range starts {
		t.Run(name+"/as the secondary", func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				c, _ := start(t, "a", "c")
				c.expect("", verify("c", c.stored().Unverified, replicas.Record{}), "")
				onlyOnA(t, c.volume())
			})
		})
		t.Run(name+"/as the primary", func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				c, _ := start(t, "c", "a")
				c.expect("", verify("c", c.stored().Unverified, replicas.Record{}), "has never had")
				forced, err := claims.Forced(c.volume(), "a")
				if err != nil {
					t.Fatal(err)
				}
				onlyOnA(t, forced)
			})
		})
		t.Run(name+"/a node that has had a copy", func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				c, id := start(t, "a", "c")
				c.expect(id, verify("c", c.stored().Unverified, named(1, "a", "c")), "")
				if r := c.stored(); r.Secondary != "c" || !r.InSync || r.Unverified != 0 {
					t.Errorf("got %+v, want a verified record with c in sync", r)
				}
			})
		})
	}
}

func TestVerifyByReinstalledNodes(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newReplicaCluster(t, inSync.Restored(100))
		c.expect("", verify("a", 100, replicas.Record{}), "")
		c.expect("", verify("b", 100, replicas.Record{}), "")
		if r := c.stored(); r.Secondary != "b" || r.Unverified != 0 {
			t.Errorf("got %+v, want a verified record with both nodes", r)
		}
	})
}
