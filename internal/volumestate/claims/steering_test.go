package claims

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// withRecord returns a volume that is in sync on n1 and n2, after edit has changed its record.
func withRecord(edit func(*replicas.Record)) *corev1.PersistentVolume {
	r := Replication{ID: "id", Record: replicas.Record{Epoch: 7, Primary: "n1", Secondary: "n2", Secret: "s", InSync: true}}
	edit(&r.Record)
	return WithReplication(volumeFor("uid"), r)
}

func mirrored() *corev1.PersistentVolume { return withRecord(func(*replicas.Record) {}) }

func TestStatesOfReplicatedTransfers(t *testing.T) {
	for _, tt := range []struct {
		name    string
		volume  *corev1.PersistentVolume
		node    string
		request Transfer
		want    []TransferState
	}{
		{"conversion", volumeFor("uid"), "n1", Transfer{Kind: Replicate, Evict: true}, []TransferState{Evicting, Replicating, Starting}},
		{"conversion back", mirrored(), "n1", Transfer{Kind: Unreplicate}, []TransferState{Dropping, Unreplicating}},
		{"move", mirrored(), "n3", Transfer{Kind: Move, Evict: true}, []TransferState{Syncing, Evicting, Promoting}},
		{"revert on the secondary", mirrored(), "n2", Transfer{Kind: Revert}, []TransferState{Reverting}},
		{"restore", mirrored(), "n1", Transfer{Kind: Restore, Replicate: true}, []TransferState{Restoring}},
		{"restore into a new volume", volumeFor(""), "n1", Transfer{Kind: Restore, Replicate: true, Claim: template},
			[]TransferState{Replicating, Claiming, Restoring}},
		{"import into a new volume", volumeFor("uid"), "n1", Transfer{Kind: Import, Replicate: true},
			[]TransferState{Replicating, Receiving}},
		{"undelete", volumeFor(""), "n1", Transfer{Kind: Undelete, Replicate: true, Trash: true},
			[]TransferState{Replicating, Undeleting}},
		{"a restore that replaces a conversion", begin(t, volumeFor("uid"), "n1", Transfer{Kind: Replicate}), "n1", Transfer{Kind: Restore},
			[]TransferState{Replicating, Restoring}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v := begin(t, tt.volume, tt.node, tt.request)
			var got []TransferState
			for TransferOf(v).Active() && len(got) <= len(transitions) {
				state := TransferOf(v).State
				got = append(got, state)
				if podsRun := Arriving(v) == ""; podsRun != (state == Syncing) || ValidateTransfer(v) != nil {
					t.Errorf("in state %s: Arriving = %q, errors %v", state, Arriving(v), ValidateTransfer(v))
				}
				same := v.Annotations[ReplicationAnnotation] == tt.volume.Annotations[ReplicationAnnotation]
				if !same || LocalNode(v) != "n1" || LocalNode(GiveUp(v, "")) != "n1" {
					t.Errorf("in state %s, the record or the node affinity has changed: %+v", state, v)
				}
				v = Advance(v)
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("states (-want +got):\n%s", diff)
			}
		})
	}
}

func TestOnlyRestoreForcesTheRecord(t *testing.T) {
	failed := withRecord(func(r *replicas.Record) { r.Failed = true })
	unverified := withRecord(func(r *replicas.Record) { r.Unverified = 100 })
	for _, tt := range []struct {
		name   string
		volume *corev1.PersistentVolume
		node   string
		want   replicas.Record
		former []string
	}{
		{"both nodes are gone", mirrored(), "n3", replicas.Record{Epoch: 8, Primary: "n3"}, []string{"n1", "n2"}},
		{"the primary is gone", mirrored(), "n2", replicas.Record{Epoch: 8, Primary: "n2", Secondary: "n1", Rejected: true}, []string{}},
		{"a failed disk", failed, "n1", replicas.Record{Epoch: 8, Primary: "n1", Secondary: "n2", Rejected: true}, []string{}},
		{"a restored cluster", unverified, "n1", replicas.Record{Epoch: 100, Primary: "n1", Secondary: "n2", Rejected: true}, []string{}},
	} {
		v := begin(t, tt.volume, tt.node, Transfer{Kind: Restore})
		if r, _ := ReplicationOf(v); r.Record != tt.want || LocalNode(v) != tt.node || !cmp.Equal(FormerCopies(v), tt.former) {
			t.Errorf("%s: got %+v on %s with the former copies %q", tt.name, r.Record, LocalNode(v), FormerCopies(v))
		}
	}
	for _, kind := range []TransferKind{Clone, Import, Undelete, Replicate, Unreplicate} {
		if _, err := Begin(mirrored(), "n2", Transfer{Kind: kind}); err == nil {
			t.Errorf("%s on the secondary is accepted", kind)
		}
	}
	for _, kind := range []TransferKind{Handover, Unreplicate} {
		if _, err := Begin(volumeFor("uid"), "n1", Transfer{Kind: kind}); err == nil {
			t.Errorf("%s of a local volume is accepted", kind)
		}
	}
}

func TestForcedEndsTransfersOfTheFormerPrimary(t *testing.T) {
	for kind, want := range map[TransferKind]TransferState{Revert: Failed, Import: Failed, Handover: Failed, Restore: Restoring} {
		v, err := Forced(begin(t, mirrored(), "n1", Transfer{Kind: kind}), "n2")
		if err != nil || TransferOf(v).State != want || LocalNode(v) != "n2" {
			t.Errorf("%s: got %+v and %v, want the state %s on n2", kind, v, err, want)
		}
	}
}

func TestMakePlain(t *testing.T) {
	alone := withRecord(func(r *replicas.Record) { *r = r.OnlyOn("n1") })
	dropping := begin(t, alone, "n1", Transfer{Kind: Unreplicate})
	if got := MakePlain(dropping); got != "" {
		t.Errorf("while pods may run: got %q", got)
	}
	if got, want := MakePlain(Advance(dropping)), TransferOf(dropping).ID; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := MakePlain(Advance(begin(t, mirrored(), "n1", Transfer{Kind: Unreplicate}))); got != "" {
		t.Errorf("with a secondary: got %q", got)
	}
}

func TestDescriptionSaysThatTheVolumeWasReplicated(t *testing.T) {
	d := Description(Description(mirrored()))
	if d.Annotations[WasReplicated] == "" || Replicated(d) || Description(volumeFor("uid")).Annotations[WasReplicated] != "" {
		t.Errorf("got the annotations %v", d.Annotations)
	}
}
