package volumeservice

import (
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func TestVolumeList(t *testing.T) {
	importFor := func(namespace string) *corev1.PersistentVolume {
		pv := during(claims.Import, "n1")[volumePath].(*corev1.PersistentVolume)
		pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: namespace, Name: "data"}
		return pv
	}
	_, failed := boundClaim()
	failed.Annotations[claims.TransferAnnotation] = `{"id":"a","kind":"Restore","state":"Failed","partOf":"b"}`
	newClaims := answers{volumePath: importFor("default"), "persistentvolumes/other": importFor("other")}
	for _, tt := range []struct {
		name    string
		cluster []answers
		want    string
	}{
		{"unused", []answers{withData()}, "data [n1] 32Mi unused"},
		{"used", []answers{withData(), inUse(true)}, "data [n1] 32Mi used by db-0"},
		{"moving", []answers{withData(), during(claims.Move, "n2")}, "data [n2] 32Mi moving from n1"},
		{"a failed restore", []answers{withData(), {volumePath: failed}}, "data [n1] 32Mi unused; its last restore was not completed"},
		{"importing", []answers{withData(), during(claims.Import, "n1")}, "data [n1] 32Mi being imported"},
		{"importing for a new claim", []answers{newClaims}, "data [n1] 32Mi being imported, as a new claim"},
		{"the volume of another claim", []answers{withData(), forged()}, "data [] 32Mi its volume is lost"},
		{"no definitions of snapshots", []answers{{"volumesnapshots": apierr.New(apierr.ErrNotFound, "no such resource")}}, ""},
		{"hidden snapshots", []answers{{"volumesnapshots": apierr.Unavailable("later")}}, "the snapshots are missing here: later"},
		{"a snapshot", []answers{withSnapshot(nil)}, "monday data n1 ready"},
		{"a failed snapshot", []answers{withSnapshot(failedSnapshot)}, "monday data  failed: no\nspace"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			responses, err := all(newBed(t, tt.cluster...).ListVolumes(t.Context(), &wherryv1.ListVolumesRequest{Namespace: "default"}))
			wantError(t, err, "")
			var got string
			for _, r := range responses {
				got += r.GetWarning()
				if v := r.GetVolume(); v != nil {
					got += fmt.Sprintf("%s %s %s %s", v.GetClaim(), v.GetNodes(), v.GetCapacity(), v.GetSummary())
				}
				if s := r.GetSnapshot(); s != nil {
					got += fmt.Sprintf("%s %s %s %s", s.GetName(), s.GetClaim(), s.GetNode(), s.GetSummary())
				}
			}
			if got != tt.want {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func TestListShowsBothNodes(t *testing.T) {
	claim, _ := boundClaim()
	for want, pv := range map[string]*corev1.PersistentVolume{
		"unused; in sync":            replicatedVolume(),
		"unused; n2 is not in sync":  replicatedVolume(stale),
		"unused; copying to n2: 42%": replicatedVolume(halfCopied),
	} {
		row := claimVolume(claim, []*corev1.PersistentVolume{pv}, nil)
		if !slices.Equal(row.GetNodes(), []string{"n1", "n2"}) || row.GetSummary() != want {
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
		if got := claimVolume(claim, []*corev1.PersistentVolume{tt.volume}, nil).GetSummary(); got != tt.want {
			t.Errorf("%s: the status is %q, want %q", tt.name, got, tt.want)
		}
	}
}
