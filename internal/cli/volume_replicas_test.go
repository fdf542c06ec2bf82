package cli

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// replicaNodes has the nodes n1, n2 and n3, each described by a word: ok, down, full, cordoned, plain (without DRBD) or gone.
func replicaNodes(states string) answers {
	cluster := answers{}
	var list corev1.NodeList
	for i, state := range strings.Fields(states) {
		name := []string{"n1", "n2", "n3"}[i]
		node := readyNode(name, 100)
		node.Annotations[claims.ReplicaSupport] = claims.ReplicasSupported
		switch state {
		case "down":
			node.Status.Conditions = nil
		case "full":
			node.Annotations[claims.LocalCapacity] = "1048576"
		case "cordoned":
			node.Spec.Unschedulable = true
		case "plain":
			node.Annotations[claims.ReplicaSupport] = "install drbd-utils"
		case "gone":
			cluster["nodes/"+name] = apierr.NotFound("nodes", name)
			continue
		}
		cluster["nodes/"+name] = node
		cluster["nodes/"+name+"/proxy/deletedvolumes"] = struct{}{}
		list.Items = append(list.Items, node)
	}
	cluster["nodes"] = list
	return cluster
}

// replicatedVolume returns the volume of boundClaim, in sync on n1 and n2 unless edits change that.
func replicatedVolume(edits ...func(*claims.Replication)) *corev1.PersistentVolume {
	_, pv := boundClaim()
	r := claims.Replication{
		ID:      "id",
		Record:  replicas.Record{Epoch: 7, Primary: "n1", Secondary: "n2", Secret: "s", InSync: true},
		Reports: map[string]claims.Report{"n1": {Promoted: true, Complete: true}, "n2": {Complete: true}},
	}
	for _, edit := range edits {
		edit(&r)
		pv = claims.WithReplication(pv, r)
	}
	return claims.WithReplication(pv, r)
}

func withReplicas(edits ...func(*claims.Replication)) answers {
	return answers{volumePath: replicatedVolume(edits...)}
}

func stale(r *claims.Replication)      { r.InSync = false }
func unverified(r *claims.Replication) { r.Unverified = 100 }
func failedDisk(r *claims.Replication) { r.Failed = true }

// completeReplicas stands in for the controllers and the nodes of a replicated volume.
func completeReplicas(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
	t := claims.TransferOf(pv)
	r, replicated := claims.ReplicationOf(pv)
	switch {
	case t.Kind == claims.Unreplicate:
		return claims.WithoutReplication(completeTransfer(pv))
	case !replicated && !t.Replicate:
		return completeTransfer(pv)
	case !replicated:
		r = claims.NewReplication(claims.Home(pv), "n2", 1)
		r.InSync = true
	case t.To != "":
		r.Record = r.OnlyOn(t.To)
	}
	r.Reports = map[string]claims.Report{r.Primary: {Promoted: true}}
	return claims.WithReplication(completeTransfer(pv), r)
}

// replicaCase is a command in a cluster with the claim of boundClaim.
type replicaCase struct {
	name, nodes string
	cluster     []answers
	run         func(context.Context, *volumes) error
	// err has words of the error, and write is the only write, if any.
	err, write string
}

func runReplicaCases(t *testing.T, cases []replicaCase) {
	for _, tt := range cases {
		t.Run(tt.name, func(t *testing.T) {
			v, api, _ := fakeVolumes(t, append([]answers{withData(), replicaNodes(tt.nodes)}, tt.cluster...)...)
			api.controller = completeReplicas
			wantError(t, tt.run(t.Context(), v), tt.err)
			if tt.write == "" {
				api.wantWrites(t)
			} else {
				api.wantWrites(t, "PUT volume: "+tt.write)
			}
		})
	}
}

func TestRestoreIntoReplicatedClaim(t *testing.T) {
	restore := func(ctx context.Context, v *volumes) error {
		return newRestorer(v, fakeBackups{}, restoreFlags{}).restoreClaim(ctx, "data")
	}
	unreadable := answers{dataPath: apierr.Unavailable("input/output error")}
	runReplicaCases(t, []replicaCase{
		{"on the primary", "ok ok", []answers{withReplicas()}, restore, "", "Restore on n1, Restoring"},
		{"both nodes are gone", "gone gone ok", []answers{withReplicas()}, restore, "", "Restore on n3, Restoring"},
		{"no node has DRBD", "gone gone plain", []answers{withReplicas()}, restore, "can hold replicated volumes", ""},
		{"the secondary takes over", "gone ok ok", []answers{withReplicas()}, restore, "that is in sync", ""},
		{"a stale secondary", "gone down ok", []answers{withReplicas(stale)}, restore, "", "Restore on n3, Restoring"},
		{"a failed disk", "ok ok", []answers{withReplicas(stale, failedDisk), unreadable}, restore, "", "Restore on n1, Restoring"},
		{"a restored record", "ok down", []answers{withReplicas(unverified)}, restore, "waits for both its nodes", ""},
	})
}

// convertedBackups has the backups of claims that were converted to replicated claims.
type convertedBackups struct{ fakeBackups }

func (s convertedBackups) FindBackup(
	ctx context.Context, r *wherryv1.FindBackupRequest, _ ...grpc.CallOption,
) (*wherryv1.FindBackupResponse, error) {
	found, err := s.fakeBackups.FindBackup(ctx, r)
	if err != nil {
		return nil, err
	}
	claim, _ := boundClaim()
	claim.Annotations = map[string]string{claims.WasReplicated: "true"}
	text, err := json.Marshal(claim)
	found.ClaimJson = string(text)
	return found, err
}

// A claim is never silently unreplicated.
func TestNewVolumesAreReplicated(t *testing.T) {
	wantReplicate := func(api *fakeAPI) {
		t.Helper()
		request := claims.TransferOf(api.request(t))
		if request.State != claims.Replicating || request.Claim != nil && request.Claim.Annotations[claims.WasReplicated] != "" {
			t.Errorf("got the request %+v, want the state Replicating and a claim as its author wrote it", request)
		}
	}
	v, api, _ := fakeVolumes(t, replicaNodes("ok ok"))
	wantError(t, newRestorer(v, convertedBackups{}, restoreFlags{}).restoreClaim(t.Context(), "data"), "")
	wantReplicate(api)
}

func TestUndeleteTakesTheLastPrimarysCopy(t *testing.T) {
	primary := trashed("pvc-b", "data", time.Hour)
	metav1.SetMetaDataAnnotation(&primary.ObjectMeta, claims.WasReplicated, "true")
	second := answers{"nodes/n2/proxy/deletedvolumes": trash(trashed("pvc-b-1", "data"+claims.ReplicaSuffix, time.Minute))[trashPath]}
	deleting := replicatedVolume() // the secondary's discard has not been recorded
	deleting.DeletionTimestamp = new(metav1.Now())
	deleting.Finalizers = []string{claims.CopiesFinalizer}
	v, api, printed := fakeVolumes(t, replicaNodes("ok ok"), trash(primary), second, answers{volumePath: deleting})
	r := newRestorer(v, fakeBackups{}, restoreFlags{})
	r.prefers = fromTrash
	wantError(t, r.restoreClaim(t.Context(), "data"), "")
	api.wantWrites(t, "PUT volume:  on n1, ", "POST volume: Undelete on n1, Replicating")
	if left := api.request(t).Finalizers; len(left) > 0 {
		t.Errorf("the deleted volume keeps the finalizers %q", left)
	}
	wantPrinted(t, printed, "the copy of a former secondary, in the trash of node n2")

	v, api, _ = fakeVolumes(t, replicaNodes("gone ok"), second)
	wantError(t, newRestorer(v, fakeBackups{}, restoreFlags{from: []string{"pvc-b-1"}}).restoreClaim(t.Context(), "data"), "")
	api.wantWrites(t, "POST volume: Undelete on n2, Replicating")
}

func TestRevertWaitsForTheSnapshotsNode(t *testing.T) {
	onSecondary := withSnapshot(func(_ *snapshots.Snapshot, c *snapshots.Content) { *c.Status.SnapshotHandle = "n2/a" })
	v, api, _ := fakeVolumes(t, withData(), withReplicas(), replicaNodes("ok down"), onSecondary)
	said := ""
	v.errOut = writerFunc(func(text string) {
		said = text
		api.wantWrites(t)
		api.mu.Lock()
		defer api.mu.Unlock()
		api.answers["nodes/n2"] = readyNode("n2", 100)
	})
	wantError(t, v.revert(t.Context(), "data", "monday"), "")
	if got := claims.TransferOf(api.request(t)).To; got != "n2" || !strings.Contains(said, "the revert waits for that node") {
		t.Errorf("the request names the node %q after the message %q", got, said)
	}
}

type writerFunc func(string)

func (w writerFunc) Write(b []byte) (int, error) {
	w(string(b))
	return len(b), nil
}
