package volumeservice

import (
	"context"
	"errors"
	"strings"
	"testing"

	"google.golang.org/grpc/metadata"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func TestVolumeMove(t *testing.T) {
	for _, tt := range []struct {
		name    string
		cluster answers
		to      string
		evict   bool
		err     string
		writes  []string
	}{
		{name: "unused", to: "n2", writes: []string{"update data: Move on n2, Moving"}},
		{name: "evicted", cluster: inUse(true), to: "n2", evict: true, writes: []string{"update data: Move on n2, Evicting"}},
		{name: "cancelled", cluster: during(claims.Move, "n2"), to: "n1", writes: []string{"update data: Move on n1, Done"}},
		{name: "in use", cluster: inUse(true), to: "n2", err: "in use by db-0"},
		{name: "a bare pod", cluster: inUse(false), to: "n2", evict: true, err: "has no controller"},
		{name: "the own node", to: "n1"},
		{name: "an unknown node", to: "n9", err: `nodes "n9" not found`},
		{name: "a pod that may not run there", cluster: pinned(), to: "n2", evict: true, err: "node selector or affinity of pod db-0"},
		{name: "no room", cluster: answers{"nodes/n2": readyNode("n2", 1)}, to: "n2", err: "has only 1Mi free"},
		{name: "outside its class", cluster: onlyOnTrustedNodes(), to: "n2", err: "not in the allowedTopologies of the class trusted"},
		{name: "during a restore", cluster: during(claims.Restore, "n1"), to: "n2", err: "is being restored"},
		{name: "the volume of another claim", cluster: forged(), to: "n2", err: "not bound to it"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := newBed(t, withData(), tt.cluster)
			wantRefusal(t, b.move(tt.to, tt.evict), tt.err)
			b.wantWrites(tt.writes...)
		})
	}
}

func TestMoveConsidersAllOfThePod(t *testing.T) {
	both := []string{"update logs: Move on n2, Evicting", "update data: Move on n2, Evicting"}
	newRules := pinned()
	newRules["deployments/db"] = stopped(inUse(true))["deployments/db"]
	for _, tt := range []struct {
		name         string
		cluster      []answers
		err, warning string
		writes       []string
	}{
		{name: "two claims", cluster: []answers{localLogs("n1")}, writes: both},
		{name: "a stopped workload", cluster: []answers{stopped(localLogs("n1"))}, writes: both},
		{name: "the other claim is there already", cluster: []answers{localLogs("n2")}, writes: both[1:]},
		{name: "room for only one", cluster: []answers{localLogs("n1"), {"nodes/n2": readyNode("n2", 50)}},
			err: "claim logs must move too, because the same pods use it: node n2 has only 50Mi free for volumes, and the volume needs 64Mi"},
		{name: "admission refuses the last write", err: "a policy",
			cluster: []answers{localLogs("n1"), {"update pvc-b": apierr.Forbidden("persistentvolumes", "pvc-b", errors.New("a policy"))}}},
		{name: "the other claim's node is gone", cluster: []answers{localLogs("n3")}, writes: both[1:], warning: "claim logs, which stays"},
		{name: "the other claim's data are lost", cluster: []answers{localLogs("n1"), {"n1:pvc-logs": nil}}, writes: both[1:],
			warning: "claim logs, which stays"},
		{name: "the other claim's node is away", cluster: []answers{localLogs("n1"), {"n1:pvc-logs": apierr.Unavailable("lost")}},
			writes: both[1:], warning: "claim logs, which stays, because node n1 does not answer"},
		{name: "a stopped workload that may not run there", cluster: []answers{stopped(pinned())}, writes: both[1:],
			warning: "the pods cannot start after the move"},
		{name: "the template allows what its old pod does not", cluster: []answers{newRules}, writes: both[1:]},
		{name: "the node of the data is away", cluster: []answers{{dataPath: apierr.Unavailable("lost")}}, writes: both[1:],
			warning: "the move waits for node n1"},
		{name: "the node of the data is gone", cluster: []answers{lostNode()}, writes: both[1:], warning: "which may be older"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := newBed(t, append([]answers{withData()}, tt.cluster...)...)
			r := &wherryv1.MoveVolumeRequest{Namespace: "default", Claim: "data", Node: "n2", Evict: true, ValidateOnly: true}
			_, err := all(b.MoveVolume(t.Context(), r))
			wantRefusal(t, err, tt.err)
			b.wantWrites()

			r.ValidateOnly = false
			responses, err := all(b.MoveVolume(t.Context(), r))
			wantRefusal(t, err, tt.err)
			b.wantWrites(tt.writes...)
			if err != nil {
				return
			}
			warnings := strings.Join(responses[0].GetProgress().GetWarnings(), "\n")
			if (warnings == "") != (tt.warning == "") || !strings.Contains(warnings, tt.warning) {
				t.Errorf("warnings %q, want %q", warnings, tt.warning)
			}
			if got := len(responses[0].GetClaims()); got != len(tt.writes) {
				t.Errorf("the first response has %d claims, want %d", got, len(tt.writes))
			}
		})
	}
}

func TestRefusalNamesWhatIsInTheWay(t *testing.T) {
	err := newBed(t, withData(), inUse(true)).move("n2", false)
	if got := apierr.Violations(err); len(got) != 1 || got[0].Type != "IN_USE" || got[0].Subject != "pods/default/db-0" {
		t.Errorf("%v has the violations %+v, want IN_USE of the pod", err, got)
	}
}

func unchanged(pv *corev1.PersistentVolume) *corev1.PersistentVolume { return pv }

func TestRepeatedMoveFollowsTheFirst(t *testing.T) {
	b := newBed(t, withData(), during(claims.Move, "n2"))
	stream, err := b.MoveVolume(t.Context(), &wherryv1.MoveVolumeRequest{Namespace: "default", Claim: "data", Node: "n2"})
	wantError(t, err, "")
	first, err := stream.Recv()
	if err != nil || first.GetClaims()[0].GetNode() != "n1" {
		t.Fatalf("the first response is %v, %v; want a claim on n1", first, err)
	}
	b.set(volumePath, completeTransfer(b.volume()))
	_, err = all(stream, nil)
	wantError(t, err, "")
	b.wantWrites()
}

func TestRequestID(t *testing.T) {
	b := newBed(t, withData())
	b.controller = unchanged
	request := func(node string) *wherryv1.MoveVolumeRequest {
		return &wherryv1.MoveVolumeRequest{Namespace: "default", Claim: "data", Node: node, RequestId: "1"}
	}
	ctx, cancel := context.WithCancel(t.Context())
	stream, err := b.MoveVolume(ctx, request("n2"))
	wantError(t, err, "")
	_, err = stream.Recv()
	wantError(t, err, "")
	cancel()

	if _, err := all(b.MoveVolume(t.Context(), request("n1"))); !errors.Is(err, apierr.ErrAlreadyExists) {
		t.Errorf("the ID with other arguments: got %v, want AlreadyExists", err)
	}
	other := request("n1")
	other.ValidateOnly = true
	_, err = all(b.MoveVolume(metadata.AppendToOutgoingContext(t.Context(), "user", "ann"), other))
	wantError(t, err, "")

	// A repeated call reports what has become of the request, and does not make it again.
	b.set(volumePath, claims.GiveUp(b.volume(), "the disk is full"))
	_, err = all(b.MoveVolume(t.Context(), request("n2")))
	wantRefusal(t, err, "move claim data to node n2: failed: the disk is full")
	b.denied = "update persistentvolumes"
	_, err = all(b.MoveVolume(t.Context(), request("n2")))
	wantRefusal(t, err, "denied")
	b.wantWrites("update data: Move on n2, Moving")
}

func TestStreamsAreLimitedForEachUser(t *testing.T) {
	b := newBed(t, withData())
	for range maxStreams {
		wantError(t, b.service.enter(""), "")
	}
	if err := b.move("n1", false); !errors.Is(err, apierr.ErrTooManyRequests) {
		t.Errorf("one call too many: got %v", err)
	}
	_, err := all(b.ListVolumes(metadata.AppendToOutgoingContext(t.Context(), "user", "ann"), &wherryv1.ListVolumesRequest{}))
	wantError(t, err, "")
	b.service.leave("")
	wantError(t, errors.Join(b.move("n1", false), b.move("n1", false)), "")
}

func TestOtherClaimMovesOnlyAfterALook(t *testing.T) {
	b := newBed(t, withData(), localLogs("n1"))
	b.denied = "get nodes/proxy"
	wantRefusal(t, b.move("n2", true), "denied")
	b.wantWrites()
}

func TestHalfRequestedMoveNamesWhatHasBegun(t *testing.T) {
	b := newBed(t, withData(), localLogs("n1"))
	b.controller = func(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
		b.set("update pvc-b", apierr.Unavailable("no leader"))
		return pv
	}
	wantRefusal(t, b.move("n2", true), "the move of claim logs has begun, but not that of claim data (no leader): repeat the command")
}

func TestFollowOnlyStoresNothing(t *testing.T) {
	b := newBed(t, withData())
	r := &wherryv1.MoveVolumeRequest{Namespace: "default", Claim: "data", Node: "n2", RequestId: "1"}
	for _, r.FollowOnly = range []bool{false, true} {
		_, err := all(b.MoveVolume(t.Context(), r))
		wantError(t, err, "")
	}
	b.wantWrites("update data: Move on n2, Moving")

	const superseded = "cancelled or replaced"
	b = newBed(t, withData()) // the move was cancelled
	_, err := all(b.MoveVolume(t.Context(), r))
	wantRefusal(t, err, superseded)
	_, err = all(b.SnapshotVolume(t.Context(),
		&wherryv1.SnapshotVolumeRequest{Namespace: "default", Claim: "data", Snapshot: "monday", RequestId: "2", FollowOnly: true}))
	wantRefusal(t, err, superseded)
	b.wantWrites()

	b = newBed(t, withData(), replicaNodes("ok ok"), withReplicas(stale))
	_, err = all(b.ReplicateVolume(t.Context(),
		&wherryv1.ReplicateVolumeRequest{Namespace: "default", Claim: "data", Off: true, RequestId: "3", FollowOnly: true}))
	wantRefusal(t, err, superseded)
	_, err = all(b.PromoteVolume(t.Context(), &wherryv1.PromoteVolumeRequest{
		Namespace: "default", Claim: "data", Node: "n2", AcceptLoss: true, RequestId: "4", FollowOnly: true,
	}))
	wantRefusal(t, err, superseded)
	b.wantWrites()
}
