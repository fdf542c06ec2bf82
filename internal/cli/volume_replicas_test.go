package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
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

func halfCopied(r *claims.Replication) {
	r.InSync = false
	r.Reports["n2"] = claims.Report{Syncing: true, Percent: 42}
}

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

func TestVolumeReplicate(t *testing.T) {
	on := func(f conversion) func(context.Context, *volumes) error {
		return func(ctx context.Context, v *volumes) error { return v.replicate(ctx, "data", f) }
	}
	off := func(ctx context.Context, v *volumes) error { return v.unreplicate(ctx, "data", false) }
	plain := on(conversion{})
	runReplicaCases(t, []replicaCase{
		{"unused", "ok ok", nil, plain, "", "Replicate on n1, Replicating"},
		{"evicted", "ok ok", []answers{inUse(true)}, on(conversion{evict: true}), "", "Replicate on n1, Evicting"},
		{"repeated", "ok ok", []answers{withReplicas()}, plain, "", ""},
		{"in use", "ok ok", []answers{inUse(true)}, plain, "in use by db-0", ""},
		{"one node only", "ok gone", nil, plain, "no other node (add a node)", ""},
		{"a second node without room", "ok full", nil, plain, "node n2 has 1Mi of free space", ""},
		{"a named node without room", "ok full ok", nil, on(conversion{node: "n2"}), "node n2 has 1Mi of free space", ""},
		{"the own node", "ok ok", nil, on(conversion{node: "n1"}), "has the other copy", ""},
		{"an unknown node", "ok ok", nil, on(conversion{node: "n9"}), "there is no node n9", ""},
		{"a primary without DRBD", "plain ok", nil, plain, "install drbd-utils", ""},
		{"during a restore", "ok ok", []answers{during(claims.Restore, "n1")}, plain, "is being restored", ""},

		{"back", "ok ok", []answers{withReplicas()}, off, "", "Unreplicate on n1, Dropping"},
		{"back without DRBD", "plain gone", []answers{withReplicas()}, off, "", "Unreplicate on n1, Dropping"},
		{"back again", "ok ok", nil, off, "", ""},
		{"back without the primary", "down ok", []answers{withReplicas()}, off, "both copies may be needed", ""},
		{"back with a failed disk", "ok ok", []answers{withReplicas(failedDisk)}, off, "both copies may be needed", ""},
	})
}

func TestVolumePromote(t *testing.T) {
	promote := func(node string, acceptLoss bool) func(context.Context, *volumes) error {
		return func(ctx context.Context, v *volumes) error {
			return v.promote(ctx, "data", node, promotion{acceptLoss: acceptLoss, timeout: time.Hour})
		}
	}
	replaced := func(r *claims.Replication) { r.Secondary = "n3" }
	reports := func(report claims.Report) answers {
		return withReplicas(stale, failedDisk, func(r *claims.Replication) { r.Reports["n1"] = report })
	}
	const remedy = "`wherry -n default volume promote data n2 --accept-loss`"
	runReplicaCases(t, []replicaCase{
		{"in sync", "down ok", []answers{withReplicas(), inUse(true)}, promote("n2", false), "", "Handover on n1, Syncing"},
		{"in sync, with the flag", "down ok", []answers{withReplicas()}, promote("n2", true), "", "Handover on n1, Syncing"},
		{"stale", "down ok", []answers{withReplicas(stale)}, promote("n2", false), remedy, ""},
		{"stale, with the flag", "down ok", []answers{withReplicas(stale)}, promote("n2", true), "", " on n2, "},
		{"a restored record", "down ok", []answers{withReplicas(unverified)}, promote("n2", false), remedy, ""},
		{"the primary of a restored record", "ok down", []answers{withReplicas(unverified)}, promote("n1", false), "--accept-loss", ""},
		{"a failed primary", "ok ok", []answers{withReplicas(failedDisk)}, promote("n1", false), "promote node n2, which is in sync", ""},
		{"a disk that works again", "ok down", []answers{reports(claims.Report{DiskFailed: true, Complete: true})},
			promote("n1", true), "", " on n1, "},
		{"a lost image", "ok down", []answers{reports(claims.Report{DiskFailed: true})}, promote("n1", true), "backup restore data", ""},
		{"a former copy", "down ok ok", []answers{withReplicas(stale, replaced)}, promote("n2", false), remedy, ""},
		{"a former copy, with the flag", "down ok ok", []answers{withReplicas(stale, replaced)}, promote("n2", true), "", " on n2, "},
		{"incomplete", "down ok", []answers{withReplicas(halfCopied)}, promote("n2", true), "is incomplete", ""},
		{"a node that is down", "down down", []answers{withReplicas(stale)}, promote("n2", true), "node n2 is not ready", ""},
		{"a node without a copy", "down ok ok", []answers{withReplicas()}, promote("n3", true), "name n1 or n2", ""},
		{"repeated", "ok down", []answers{withReplicas(stale)}, promote("n1", true), "", ""},
		{"a local claim", "ok ok", nil, promote("n2", true), "is not replicated", ""},
	})
}

func TestMoveOfReplicatedClaim(t *testing.T) {
	move := func(node string, evict bool) func(context.Context, *volumes) error {
		return func(ctx context.Context, v *volumes) error { return v.move(ctx, "data", node, evict, time.Hour) }
	}
	const handover = "Handover on n1, Syncing"
	pinned := inUse(true)
	pinned[podsPath].(corev1.PodList).Items[0].Spec.NodeSelector = map[string]string{corev1.LabelHostname: "n1"}
	runReplicaCases(t, []replicaCase{
		{"to the secondary", "ok full", []answers{withReplicas()}, move("n2", false), "", handover},
		{"to a third node", "ok ok ok", []answers{withReplicas(), inUse(true)}, move("n3", true), "", handover},
		{"in use", "ok ok", []answers{withReplicas(), inUse(true)}, move("n2", false), "in use by db-0", ""},
		{"no room", "ok ok full", []answers{withReplicas()}, move("n3", false), "node n3 has 1Mi of free space", ""},
		{"never to a stale copy", "down ok", []answers{withReplicas(stale)}, move("n2", false), "no working primary", ""},
		{"the own node", "ok ok", []answers{withReplicas()}, move("n1", false), "on node n1 already", ""},
		{"with its pods", "ok full", []answers{withReplicas(), inUse(true)}, move("n2", true), "", handover},
		{"a pinned pod", "ok ok", []answers{withReplicas(), pinned}, move("n2", true), "node selector or affinity of pod db-0", ""},
		{"a pinned pod of a lost node", "down ok", []answers{withReplicas(), pinned}, move("n2", true), "", handover},
		{"pods to a cordoned node", "ok cordoned", []answers{withReplicas(), inUse(true)}, move("n2", true), "wherry uncordon n2", ""},
		{"only data to a cordoned node", "ok cordoned", []answers{withReplicas()}, move("n2", false), "", handover},
	})
}

func TestHandoverState(t *testing.T) {
	for _, tt := range []struct {
		state claims.TransferState
		edit  func(*claims.Replication)
		want  string
	}{
		{claims.Syncing, halfCopied, "copying to n2: 42%"},
		{claims.Syncing, func(*claims.Replication) {}, "in sync"},
		{claims.Evicting, stale, "n2 is not in sync"},
		{claims.Promoting, func(*claims.Replication) {}, "in sync; waiting for the pods to stop"},
		{claims.Promoting, func(r *claims.Replication) { r.Wanted = true }, "n2 is taking over"},
		{claims.Promoting, func(r *claims.Replication) { r.Record = r.OnlyOn("n2") }, "n2 is the primary"},
	} {
		pv := replicatedVolume(tt.edit)
		pv.Annotations[claims.TransferAnnotation] = fmt.Sprintf(`{"id":"id","kind":%q,"state":%q,"to":"n2"}`, claims.Handover, tt.state)
		if got := handoverState(pv); got != tt.want {
			t.Errorf("%s: got %q, want %q", tt.state, got, tt.want)
		}
	}
}

func TestClaimsOfAPodMoveTogether(t *testing.T) {
	logs, _ := boundClaim()
	logs.Name = "logs"
	logs.Spec.VolumeName = "pvc-logs"
	pv := replicatedVolume()
	pv.Name = "pvc-logs"
	pv.Spec.CSI.VolumeHandle = pv.Name
	pv.Spec.ClaimRef.Name = "logs"
	pods := inUse(true)[podsPath].(corev1.PodList)
	source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "logs"}}
	pods.Items[0].Spec.Volumes = append(pods.Items[0].Spec.Volumes, corev1.Volume{Name: "logs", VolumeSource: source})
	sibling := answers{claimsPath + "/logs": logs, "persistentvolumes/pvc-logs": pv, podsPath: pods}

	v, api, _ := fakeVolumes(t, withData(), withReplicas(), replicaNodes("ok ok ok"), sibling)
	api.controller = completeReplicas
	wantError(t, v.move(t.Context(), "data", "n3", true, time.Hour), "")
	api.wantWrites(t, "PUT volume: Handover on n1, Syncing", "PUT volume: Handover on n1, Syncing")

	small := replicaNodes("ok ok ok")
	small["nodes/n3"].(corev1.Node).Annotations[claims.LocalCapacity] = "50000000" // enough for either claim
	v, api, _ = fakeVolumes(t, withData(), withReplicas(), small, sibling)
	wantError(t, v.move(t.Context(), "data", "n3", true, time.Hour), "needs 64Mi")
	api.wantWrites(t)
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

	pending, _ := boundClaim()
	pending.Annotations = nil
	pending.Spec.VolumeName = ""
	pending.Spec.StorageClassName = new(claims.ReplicatedClass)
	class := storagev1.StorageClass{Provisioner: claims.LocalDriver, Parameters: map[string]string{claims.ReplicasParameter: "2"}}
	cluster := answers{claimPath: pending, "/apis/storage.k8s.io/v1/storageclasses/replicated": class}
	v, api, _ = fakeVolumes(t, replicaNodes("ok ok"), cluster)
	to, err := v.importTarget(t.Context(), "data", resource.Quantity{}, "", false)
	wantError(t, err, "")
	wantError(t, v.upload(t.Context(), to, strings.NewReader("archive")), "")
	wantReplicate(api)

	v, _, _ = fakeVolumes(t, replicaNodes("ok gone"), cluster)
	_, err = v.importTarget(t.Context(), "data", resource.Quantity{}, "", false)
	wantError(t, err, "needs a second node")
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

func TestListShowsBothNodes(t *testing.T) {
	claim, _ := boundClaim()
	for want, pv := range map[string]*corev1.PersistentVolume{
		"unused; in sync":            replicatedVolume(),
		"unused; n2 is not in sync":  replicatedVolume(stale),
		"unused; copying to n2: 42%": replicatedVolume(halfCopied),
	} {
		if row := claimRow(claim, []corev1.PersistentVolume{*pv}, nil); row.node != "n1,n2" || row.status != want {
			t.Errorf("got %+v, want the nodes n1,n2 and the status %q", row, want)
		}
	}
}

func TestListShowsPinnedClaim(t *testing.T) {
	for _, tt := range []struct {
		name, reason string
		volume       *corev1.PersistentVolume
		want         string
	}{
		{"pinned", claims.ReplicaPinned, replicatedVolume(), "unused; in sync; pinned, so it cannot fail over"},
		{"not pinned", claims.ReplicaInSync, replicatedVolume(), "unused; in sync"},
		{"an outdated condition", claims.ReplicaPinned, replicatedVolume(stale), "unused; n2 is not in sync"},
	} {
		claim, _ := boundClaim()
		claim.Status.Conditions = []corev1.PersistentVolumeClaimCondition{{Type: claims.ReplicatedCondition, Reason: tt.reason}}
		if got := claimRow(claim, []corev1.PersistentVolume{*tt.volume}, nil).status; got != tt.want {
			t.Errorf("%s: the status is %q, want %q", tt.name, got, tt.want)
		}
	}
}
