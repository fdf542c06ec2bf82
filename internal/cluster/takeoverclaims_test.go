package cluster_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

func TestTakeoverClaims(t *testing.T) {
	const (
		continues   = "shop/data continues here"
		promoteHere = "wherry -n shop volume promote data here --accept-loss"
	)
	codec := api.NewCodec(kinds.Table(), 0)
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "data", UID: "1"}}
	for _, tt := range []struct {
		name   string
		record replicas.Record
		want   string
	}{
		{"the primary is here", replicas.Record{Primary: "here", Secondary: "lost", InSync: true}, continues},
		{"its disk has failed", replicas.Record{Primary: "here", Secondary: "lost", Failed: true}, promoteHere},
		{"after an earlier restore", replicas.Record{Primary: "here", Secondary: "lost", Unverified: 9}, promoteHere},
		{"the secondary is here", replicas.Record{Primary: "lost", Secondary: "here", InSync: true}, promoteHere},
		{"its copy is incomplete", replicas.Record{Primary: "lost", Secondary: "here"}, "restore pvc/data"},
		{"the primary is a third node", replicas.Record{Primary: "third", Secondary: "lost"}, "promote data third"},
		{"both nodes remain", replicas.Record{Primary: "here", Secondary: "third"}, "when its nodes have answered"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v := claims.LocalVolume("v", claim, &storagev1.StorageClass{}, tt.record.Primary)
			v = must(claims.Begin(v, tt.record.Primary, claims.Transfer{Kind: claims.Revert, Content: "old"}))
			kind, _ := codec.Kinds().Of(v)
			record := must(kind.Record(claims.WithReplication(v, claims.Replication{Record: tt.record})))
			state := store.NewLocal(codec)
			must(state.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: record.Key, Record: record}}}))
			here, lost := []cluster.LocalNode{{Name: "here"}}, []cluster.LocalNode{{Name: "lost"}}
			plan := must(cluster.PlanTakeoverClaims(state.Mem().Snapshot(), here, lost, 100))
			got := strings.Join(plan.Outcomes, "\n")
			if !strings.Contains(got, tt.want) || (plan.Changes != nil) != (tt.want == continues) {
				t.Fatalf("got %q with %d changes, want %q", got, len(plan.Changes), tt.want)
			}
			if plan.Changes == nil {
				return
			}
			must(state.Commit(t.Context(), store.Command{Changes: plan.Changes}))
			v = must(store.Get[*corev1.PersistentVolume](state.Mem().Snapshot(), record.Key))
			if claims.TransferOf(v).Active() {
				t.Error("the revert continues, although it may have ended since the standby's last contact")
			}
			r, _ := claims.ReplicationOf(v)
			if !r.Awaits("here") || r.Awaits("lost") || r.InSync || !r.Rejected {
				t.Errorf("got the record %+v, want it to wait only for the primary, and to give up the other copy", r)
			}
		})
	}
}
