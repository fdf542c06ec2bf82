package volumeservice

import (
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// replicaCase is a call in a cluster with the claim of boundClaim.
type replicaCase struct {
	name, nodes string
	cluster     []answers
	run         func(*bed) error
	// err has words of the error, and write is the only write, if any.
	err, write string
}

func runReplicaCases(t *testing.T, cases []replicaCase) {
	for _, tt := range cases {
		t.Run(tt.name, func(t *testing.T) {
			b := newBed(t, append([]answers{withData(), replicaNodes(tt.nodes)}, tt.cluster...)...)
			b.controller = completeReplicas
			wantRefusal(t, tt.run(b), tt.err)
			if tt.write == "" {
				b.wantWrites()
			} else {
				b.wantWrites("update data: " + tt.write)
			}
		})
	}
}

func TestVolumeReplicate(t *testing.T) {
	on := func(r *wherryv1.ReplicateVolumeRequest) func(*bed) error {
		r.Namespace = "default"
		r.Claim = "data"
		return func(b *bed) error {
			_, err := all(b.ReplicateVolume(b.t.Context(), r))
			return err
		}
	}
	type conversion = wherryv1.ReplicateVolumeRequest
	off := on(&conversion{Off: true})
	plain := on(&conversion{})
	runReplicaCases(t, []replicaCase{
		{"unused", "ok ok", nil, plain, "", "Replicate on n1, Replicating"},
		{"evicted", "ok ok", []answers{inUse(true)}, on(&conversion{Evict: true}), "", "Replicate on n1, Evicting"},
		{"repeated", "ok ok", []answers{withReplicas()}, plain, "", ""},
		{"in use", "ok ok", []answers{inUse(true)}, plain, "in use by db-0", ""},
		{"one node only", "ok gone", nil, plain, "no other node (add a node)", ""},
		{"a second node without room", "ok full", nil, plain, "node n2 has 1Mi of free space", ""},
		{"a named node without room", "ok full ok", nil, on(&conversion{Node: "n2"}), "node n2 has 1Mi of free space", ""},
		{"the own node", "ok ok", nil, on(&conversion{Node: "n1"}), "has the other copy", ""},
		{"an unknown node", "ok ok", nil, on(&conversion{Node: "n9"}), "there is no node n9", ""},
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
	promote := func(node string, acceptLoss bool) func(*bed) error {
		r := &wherryv1.PromoteVolumeRequest{Namespace: "default", Claim: "data", Node: node, AcceptLoss: acceptLoss, RequestId: "1"}
		return func(b *bed) error {
			_, err := all(b.PromoteVolume(b.t.Context(), r))
			return err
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
		{"a lost image", "ok down", []answers{reports(claims.Report{DiskFailed: true})}, promote("n1", true), "restore pvc/data", ""},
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
	move := func(node string, evict bool) func(*bed) error {
		return func(b *bed) error { return b.move(node, evict) }
	}
	const handover = "Handover on n1, Syncing"
	runReplicaCases(t, []replicaCase{
		{"to the secondary", "ok full", []answers{withReplicas()}, move("n2", false), "", handover},
		{"to a third node", "ok ok ok", []answers{withReplicas(), inUse(true)}, move("n3", true), "", handover},
		{"in use", "ok ok", []answers{withReplicas(), inUse(true)}, move("n2", false), "in use by db-0", ""},
		{"no room", "ok ok full", []answers{withReplicas()}, move("n3", false), "node n3 has 1Mi of free space", ""},
		{"never to a stale copy", "down ok", []answers{withReplicas(stale)}, move("n2", false), "no working primary", ""},
		{"the own node", "ok ok", []answers{withReplicas()}, move("n1", false), "", ""},
		{"with its pods", "ok full", []answers{withReplicas(), inUse(true)}, move("n2", true), "", handover},
		{"a pinned pod", "ok ok", []answers{withReplicas(), pinned()}, move("n2", true), "node selector or affinity of pod db-0", ""},
		{"a pinned pod of a lost node", "down ok", []answers{withReplicas(), pinned()}, move("n2", true), "", handover},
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

func TestReplicatedClaimsOfAPodMoveTogether(t *testing.T) {
	bed := func(more ...answers) *bed {
		b := newBed(t, append([]answers{withData(), withReplicas(), replicaNodes("ok ok ok")}, more...)...)
		b.controller = completeReplicas
		return b
	}
	b := bed(withLogs(replicatedVolume(), "n1"))
	wantError(t, b.move("n3", true), "")
	b.wantWrites("update logs: Handover on n1, Syncing", "update data: Handover on n1, Syncing")

	b = bed(withLogs(replicatedVolume(), "n1"))
	b.answers["nodes/n3"].(*corev1.Node).Annotations[claims.LocalCapacity] = "50000000" // enough for either claim
	wantRefusal(t, b.move("n3", true), "needs 64Mi")
	b.wantWrites()

	b = bed(localLogs("n1"))
	wantError(t, b.move("n2", true), "")
	b.wantWrites("update logs: Move on n2, Evicting", "update data: Handover on n1, Syncing")

	// The local claim's data are on the node that has failed.
	b = bed(localLogs("n1"), replicaNodes("down ok"))
	_, err := all(b.PromoteVolume(t.Context(), &wherryv1.PromoteVolumeRequest{Namespace: "default", Claim: "data", Node: "n2"}))
	wantError(t, err, "")
	b.wantWrites("update data: Handover on n1, Syncing")
}

// The user has accepted the loss of the writes that were missing at the time of the request.
func TestRepeatedPromotionIsForcedOnce(t *testing.T) {
	b := newBed(t, withData(), withReplicas(stale), replicaNodes("ok ok"))
	b.controller = completeReplicas
	r := &wherryv1.PromoteVolumeRequest{Namespace: "default", Claim: "data", Node: "n2", AcceptLoss: true, RequestId: "1"}
	_, err := all(b.PromoteVolume(t.Context(), r))
	wantError(t, err, "")
	back := replicatedVolume(stale)
	back.Annotations[transfers.RequestAnnotation] = b.volume().Annotations[transfers.RequestAnnotation]
	b.set(volumePath, back)
	stream, err := b.PromoteVolume(t.Context(), r)
	wantError(t, err, "")
	_, err = stream.Recv()
	wantError(t, err, "")
	b.wantWrites("update data:  on n2, ")
}

func TestConversionWarnsOfTooFewVoters(t *testing.T) {
	for _, tt := range []struct {
		voters    int
		off, want bool
	}{{1, false, true}, {2, false, true}, {3, false, false}, {1, true, false}} {
		b := newBed(t, withData(), replicaNodes("ok ok"))
		b.controller = completeReplicas
		b.service.Voters = func() int { return tt.voters }
		request := &wherryv1.ReplicateVolumeRequest{Namespace: "default", Claim: "data", Off: tt.off}
		responses, err := all(b.ReplicateVolume(t.Context(), request))
		wantError(t, err, "")
		if got := responses[0].GetProgress().GetWarnings(); slices.Contains(got, claims.FreezeWarning(1)) != tt.want {
			t.Errorf("%+v: got the warnings %q", tt, got)
		}
	}
}
