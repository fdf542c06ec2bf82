package claims

import (
	"errors"
	"io/fs"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

var template = &corev1.PersistentVolumeClaimTemplate{}

func claimWith(uid types.UID, volume string) *corev1.PersistentVolumeClaim {
	return &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "data", UID: uid},
		Spec:       corev1.PersistentVolumeClaimSpec{VolumeName: volume},
	}
}

// volumeFor returns a volume on n1 for the claim with a UID. An empty UID stands for a future claim.
func volumeFor(uid types.UID) *corev1.PersistentVolume {
	class := &storagev1.StorageClass{ReclaimPolicy: new(corev1.PersistentVolumeReclaimDelete)}
	return LocalVolume("pv", claimWith(uid, "pv"), class, "n1")
}

func begin(t *testing.T, v *corev1.PersistentVolume, node string, request Transfer) *corev1.PersistentVolume {
	t.Helper()
	next, err := Begin(v, node, request)
	if err != nil {
		t.Fatalf("Begin(%s, %+v): %v", node, request, err)
	}
	return next
}

func TestStatesOfTransfers(t *testing.T) {
	for _, tt := range []struct {
		name    string
		node    string
		request Transfer
		want    []TransferState
	}{
		{"move", "n2", Transfer{Kind: Move}, []TransferState{Moving}},
		{"move with eviction", "n2", Transfer{Kind: Move, Evict: true}, []TransferState{Evicting, Moving}},
		{"move to the own node", "n1", Transfer{Kind: Move}, nil},
		{"copy", "n1", Transfer{Kind: Clone}, []TransferState{Copying}},
		{"import", "n1", Transfer{Kind: Import}, []TransferState{Receiving}},
		{"import for a new claim", "n1", Transfer{Kind: Import, Claim: template}, []TransferState{Receiving, Claiming}},
		{"restore", "n1", Transfer{Kind: Restore}, []TransferState{Restoring}},
		{"restore with eviction", "n1", Transfer{Kind: Restore, Evict: true}, []TransferState{Evicting, Restoring}},
		{"restore for a new claim", "n1", Transfer{Kind: Restore, Claim: template}, []TransferState{Claiming, Restoring}},
		{"undelete", "n1", Transfer{Kind: Undelete, Trash: true, Claim: template}, []TransferState{Undeleting, Claiming}},
		{"undelete of retained data", "n1", Transfer{Kind: Undelete, Claim: template}, []TransferState{Claiming}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v := begin(t, volumeFor("uid"), tt.node, tt.request)
			var got []TransferState
			for TransferOf(v).Active() && len(got) <= len(transitions) {
				state := TransferOf(v).State
				got = append(got, state)
				if Arriving(v) == "" || Home(v) != "n1" || ValidateTransfer(v) != nil {
					t.Errorf("in state %s: Arriving = %q, Home = %s, errors %v; want that pods wait, n1, and no errors",
						state, Arriving(v), Home(v), ValidateTransfer(v))
				}
				v = Advance(Delay(v, "a problem"))
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("states (-want +got):\n%s", diff)
			}
			end := TransferOf(v)
			if end.State != Done || end.Problem != "" || end.Claim != nil || Arriving(v) != "" || Home(v) != tt.node {
				t.Errorf("the end is %+v on %s, want Done on %s without a problem or a claim", end, Home(v), tt.node)
			}
			if got, want := v.Annotations[HasData] != "", tt.request.Kind != Move; got != want {
				t.Errorf("has data: %v, want %v", got, want)
			}
		})
	}
}

func TestGiveUp(t *testing.T) {
	type result struct {
		State TransferState
		Node  string
		// Released means that the volume is retained, and that no claim can be bound to it.
		Released, HasData bool
	}
	for _, tt := range []struct {
		name     string
		claim    types.UID
		node     string
		request  Transfer
		advances int
		want     result
	}{
		{"a move returns", "uid", "n2", Transfer{Kind: Move}, 0, result{Failed, "n1", false, false}},
		{"pods never get an empty copy", "uid", "n1", Transfer{Kind: Clone}, 0, result{Failed, "n1", false, true}},
		{"pods never get an empty restore", "uid", "n1", Transfer{Kind: Restore}, 0, result{Failed, "n1", false, true}},
		{"an import changes nothing", "uid", "n1", Transfer{Kind: Import}, 0, result{Failed, "n1", false, false}},
		{"a new volume without data goes", "", "n1", Transfer{Kind: Import, Claim: template}, 0,
			result{Removing, "n1", true, false}},
		{"a new volume stays once a claim has it", "uid", "n1", Transfer{Kind: Import, Claim: template}, 0,
			result{Failed, "n1", false, false}},
		{"imported data without a claim are retained", "", "n1", Transfer{Kind: Import, Claim: template}, 1,
			result{Failed, "n1", true, true}},
		{"undeleted data without a claim are retained", "", "n1", Transfer{Kind: Undelete, Claim: template}, 0,
			result{Failed, "n1", true, true}},
		{"a restore without a claim goes", "", "n1", Transfer{Kind: Restore, Claim: template}, 0,
			result{Removing, "n1", true, true}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v := begin(t, volumeFor(tt.claim), tt.node, tt.request)
			for range tt.advances {
				v = Advance(v)
			}
			v = GiveUp(v, strings.Repeat("ä", maxProblem))
			retained := v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
			got := result{
				State:    TransferOf(v).State,
				Node:     LocalNode(v),
				Released: retained && !Reserved(v, claimWith("later", "")),
				HasData:  v.Annotations[HasData] != "",
			}
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("GiveUp (-want +got):\n%s", diff)
			}
			if n := len(TransferOf(v).Problem); n != maxProblem {
				t.Errorf("the problem has %d bytes, want %d", n, maxProblem)
			}
		})
	}
}

func TestRequestDuringTransfer(t *testing.T) {
	for _, tt := range []struct {
		name          string
		running, next TransferKind
		accepted      bool
	}{
		{"another target", Move, Move, true},
		{"a restore after the loss of the source", Move, Restore, true},
		{"another backup", Restore, Restore, true},
		{"the trash instead of a backup", Restore, Undelete, true},
		{"an import after a killed import", Import, Import, true},
		{"no move of half a restore", Restore, Move, false},
		{"no move during an upload", Import, Move, false},
		{"no restore during an upload", Import, Restore, false},
		{"no import during a move", Move, Import, false},
		{"no undelete during a move", Move, Undelete, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v := begin(t, volumeFor("uid"), "n2", Transfer{Kind: tt.running})
			if _, err := Begin(v, "n2", Transfer{Kind: tt.next}); (err == nil) != tt.accepted {
				t.Errorf("%s during %s: error %v, want accepted: %v", tt.next, tt.running, err, tt.accepted)
			}
		})
	}
}

func TestPodsStartWhileAnUndeleteEvicts(t *testing.T) {
	v := begin(t, volumeFor(""), "n1", Transfer{Kind: Undelete, Claim: template, Replaces: "present", Evict: true})
	v = Advance(Advance(v))
	if state := TransferOf(v).State; state != Evicting || Arriving(v) != "" {
		t.Errorf("in state %s: Arriving = %q; want Evicting, and that pods start", state, Arriving(v))
	}
	if _, err := Begin(v, "n2", Transfer{Kind: Move}); err == nil {
		t.Error("a move replaces the undelete, whose pods are then never evicted")
	}
}

func TestRedirectedMoveKeepsItsSource(t *testing.T) {
	v := volumeFor("uid")
	for _, node := range []string{"n2", "n3"} {
		v = begin(t, v, node, Transfer{Kind: Move})
	}
	if Home(v) != "n1" || LocalNode(v) != "n3" {
		t.Errorf("the volume moves from %s to %s, want from n1 to n3", Home(v), LocalNode(v))
	}
	v = begin(t, v, "n1", Transfer{Kind: Move, Evict: true})
	if Home(v) != "n1" || Arriving(v) != "" {
		t.Errorf("after the cancellation: Home = %s, Arriving = %q; want n1 and nothing", Home(v), Arriving(v))
	}
	if diff := cmp.Diff([]string{"n1", "n2", "n3"}, CopiesOf(v)); diff != "" {
		t.Errorf("copies (-want +got):\n%s", diff)
	}
}

func TestValidateTransfer(t *testing.T) {
	for _, tt := range []struct{ name, text, want string }{
		{"not JSON", "n1", "must be a JSON object"},
		{"no ID", `{"kind": "Move", "state": "Moving"}`, "must have an id"},
		{"no state", `{"id": "a", "kind": "Move"}`, `has no state ""`},
		{"a state of another kind", `{"id": "a", "kind": "Move", "state": "Restoring"}`, `has no state "Restoring"`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v := volumeFor("uid")
			v.Annotations[TransferAnnotation] = tt.text
			if errs := ValidateTransfer(v); len(errs) != 1 || !strings.Contains(errs[0].Detail, tt.want) {
				t.Errorf("ValidateTransfer(%s) = %v, want %q", tt.text, errs, tt.want)
			}
		})
	}
}

func TestVolumeOf(t *testing.T) {
	available := volumeFor("")
	available.Spec.ClaimRef = nil
	for _, tt := range []struct {
		name   string
		claim  *corev1.PersistentVolumeClaim
		volume *corev1.PersistentVolume
		want   error
	}{
		{"bound", claimWith("uid", "pv"), volumeFor("uid"), nil},
		{"no volume name", claimWith("uid", ""), volumeFor("uid"), ErrNoVolume},
		{"a missing volume", claimWith("uid", "gone"), volumeFor("uid"), fs.ErrNotExist},
		{"the volume of another claim with the same name", claimWith("uid", "pv"), volumeFor("other"), ErrForeignVolume},
		{"a volume that is only reserved", claimWith("uid", "pv"), volumeFor(""), ErrForeignVolume},
		{"a claim without a UID", claimWith("", "pv"), volumeFor(""), ErrForeignVolume},
		{"an available volume", claimWith("uid", "pv"), available, ErrForeignVolume},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got, err := VolumeOf(tt.claim, func(name string) (*corev1.PersistentVolume, error) {
				if name != tt.volume.Name {
					return nil, fs.ErrNotExist
				}
				return tt.volume, nil
			})
			if !errors.Is(err, tt.want) || (got != nil) != (tt.want == nil) {
				t.Errorf("VolumeOf = %v, %v; want error %v", got, err, tt.want)
			}
		})
	}
}

func TestClaimOf(t *testing.T) {
	available := volumeFor("")
	available.Spec.ClaimRef = nil
	for _, tt := range []struct {
		name   string
		claim  *corev1.PersistentVolumeClaim
		volume *corev1.PersistentVolume
		found  bool
	}{
		{"bound", claimWith("uid", "pv"), volumeFor("uid"), true},
		{"a deleted claim", nil, volumeFor("uid"), false},
		{"another claim with the same name", claimWith("other", "pv"), volumeFor("uid"), false},
		{"a volume that is only reserved", claimWith("", "pv"), volumeFor(""), false},
		{"an available volume", claimWith("uid", "pv"), available, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := ClaimOf(tt.volume, func(namespace, name string) *corev1.PersistentVolumeClaim {
				if namespace != "shop" || name != "data" {
					return nil
				}
				return tt.claim
			})
			if (got != nil) != tt.found {
				t.Errorf("ClaimOf = %v, want a claim: %v", got, tt.found)
			}
		})
	}
}

func TestStateThatWasSavedDuringATransfer(t *testing.T) {
	for _, tt := range []struct {
		name    string
		node    string
		request Transfer
		want    TransferState
	}{
		{"move", "n2", Transfer{Kind: Move}, Moving},
		{"import", "n1", Transfer{Kind: Import}, Receiving},
		{"rollback", "n1", Transfer{Kind: Revert}, Failed},
		{"restore of a backup", "n1", Transfer{Kind: Restore, PartOf: "A"}, Failed},
		{"restore of a snapshot", "n1", Transfer{Kind: Revert, PartOf: "A"}, Failed},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v, held := Rewound(begin(t, volumeFor("uid"), tt.node, tt.request))
			if !held || !HoldOf(v).Unsettled() {
				t.Fatal("the volume is not held")
			}
			if got := TransferOf(v); got.State != tt.want || HoldOf(v).Transfer != got.ID {
				t.Errorf("got %+v with the hold %+v, want the state %s, and a hold that knows the transfer", got, HoldOf(v), tt.want)
			}
		})
	}
	replicated := WithReplication(volumeFor("uid"), NewReplication("n1", "n2", 1))
	if v, held := Rewound(begin(t, replicated, "n1", Transfer{Kind: Revert})); held || TransferOf(v).State != Failed {
		t.Errorf("a replicated volume has the transfer %+v and held is %v, want a failure and no hold", TransferOf(v), held)
	}
	if _, held := Rewound(begin(t, volumeFor("uid"), "n1", Transfer{Kind: Restore})); held {
		t.Error("a volume that the recovery is restoring is held")
	}
}
