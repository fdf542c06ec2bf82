package volumetransfer

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func newClaim(name, volume string) *corev1.PersistentVolumeClaim {
	return &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes:      []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			StorageClassName: new(claims.LocalClass),
			VolumeName:       volume,
			Resources: corev1.VolumeResourceRequirements{
				Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("32Mi")},
			},
		},
	}
}

var localClass = &storagev1.StorageClass{
	ObjectMeta:    metav1.ObjectMeta{Name: claims.LocalClass},
	ReclaimPolicy: new(corev1.PersistentVolumeReclaimDelete),
}

// newPod returns a pod that has a controller and uses a claim.
func newPod(name, node, claim string) *corev1.Pod {
	owner := metav1.OwnerReference{APIVersion: "apps/v1", Kind: "StatefulSet", Name: "db", UID: "db", Controller: new(true)}
	source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, OwnerReferences: []metav1.OwnerReference{owner}},
		Spec: corev1.PodSpec{
			NodeName:   node,
			Containers: []corev1.Container{{Name: "main", Image: "db"}},
			Volumes:    []corev1.Volume{{Name: "data", VolumeSource: source}},
		},
	}
}

func TestStep(t *testing.T) {
	type edit = func(*observation)
	now := new(metav1.Now())
	pod := func(name, node string) edit {
		return func(o *observation) { o.pods = append(o.pods, newPod(name, node, "data")) }
	}
	claim := func(volume string) edit { return func(o *observation) { o.claim = newClaim("data", volume) } }
	bare := func(o *observation) { o.pods[0].OwnerReferences = nil }
	stopping := func(o *observation) { o.pods[0].DeletionTimestamp = now }
	bound := func(o *observation) {
		o.volume.Spec.ClaimRef.UID = "uid"
		o.volume.Status.Phase = corev1.VolumeBound
	}
	deleted := func(o *observation) { o.volume.DeletionTimestamp = now }
	claimDeleted := func(o *observation) { o.claim.DeletionTimestamp = now }
	ownClaim := func(o *observation) { o.claim.UID = "uid" }
	otherClass := func(o *observation) { o.claim.Spec.StorageClassName = new("nfs") }
	noClaimRef := func(o *observation) { o.volume.Spec.ClaimRef = nil }
	copies := func(o *observation) { claims.SetCopies(o.volume, []string{"n1", "n2"}) }
	finalizer := func(o *observation) { o.volume.Finalizers = []string{claims.CopiesFinalizer} }
	homeLost := func(o *observation) { o.homeLost = true }
	replaces := func(o *observation) {
		o.claim.UID = "present"
		o.transfer.Replaces = "present"
	}
	claimBound := func(o *observation) { o.claim.Annotations = map[string]string{claims.BindCompleted: "yes"} }
	evicts := func(o *observation) { o.transfer.Evict = true }

	// The volume's node is n2. A move comes from n1.
	for _, tt := range []struct {
		name    string
		kind    claims.TransferKind
		state   claims.TransferState
		edits   []edit
		want    action
		evicted []string
	}{
		{"an ended transfer", claims.Move, claims.Done, nil, rest, nil},
		{"copies after a move", claims.Move, claims.Done, []edit{copies}, clean, nil},
		{"copies after a failed restore", claims.Restore, claims.Failed, []edit{copies}, clean, nil},
		{"a finalizer without copies", claims.Move, claims.Done, []edit{finalizer}, clean, nil},
		{"copies stay during a restore", claims.Restore, claims.Restoring, []edit{copies}, rest, nil},

		{"an unused volume moves", claims.Move, claims.Moving, []edit{copies}, move, nil},
		{"a pod on the target only waits", claims.Move, claims.Moving, []edit{pod("a", "n2")}, move, nil},
		{"a pod on the source", claims.Move, claims.Moving, []edit{pod("a", "n1")}, wait, nil},
		{"a late pod is evicted", claims.Move, claims.Moving, []edit{evicts, pod("a", "n1")}, evictLate, []string{"a"}},
		{"a stopping pod may write", claims.Move, claims.Moving, []edit{evicts, pod("a", "n1"), stopping}, wait, nil},
		{"a bare pod is not evicted", claims.Move, claims.Moving, []edit{evicts, pod("a", "n1"), bare}, wait, nil},
		{"a lost source", claims.Move, claims.Moving, []edit{homeLost}, move, nil},
		{"a deleted volume does not move", claims.Move, claims.Moving, []edit{bound, deleted}, giveUp, nil},

		{"a move spares pods on its target", claims.Move, claims.Evicting,
			[]edit{pod("a", "n1"), pod("b", "n2"), pod("c", "n3")}, evictAll, []string{"a", "c"}},
		{"a move leaves a bare pod alone", claims.Move, claims.Evicting, []edit{pod("a", "n1"), bare}, evictAll, nil},
		{"a restore evicts on its own node", claims.Restore, claims.Evicting,
			[]edit{pod("a", "n2"), pod("b", "n2"), stopping}, evictAll, []string{"b"}},
		{"a bare pod ends a restore", claims.Restore, claims.Evicting, []edit{pod("a", "n2"), bare}, giveUp, nil},

		{"a bare pod ends an import", claims.Import, claims.Evicting, []edit{pod("a", "n2"), bare}, giveUp, nil},

		{"the name is taken", claims.Undelete, claims.Replacing,
			[]edit{claim("other"), claimBound, replaces, pod("a", "n1")}, deleteClaim, nil},
		{"a bare pod keeps its claim", claims.Undelete, claims.Replacing,
			[]edit{claim("other"), claimBound, replaces, pod("a", "n1"), bare}, giveUp, nil},
		{"a pending claim gets the volume", claims.Undelete, claims.Replacing, []edit{claim(""), replaces}, wait, nil},
		{"a pending claim names the volume", claims.Undelete, claims.Replacing, []edit{claim("pv"), replaces}, wait, nil},
		{"the name is free", claims.Undelete, claims.Replacing, nil, recordUsers, nil},
		{"a later claim is not deleted", claims.Undelete, claims.Replacing,
			[]edit{claim("other"), claimBound, replaces, ownClaim}, recordUsers, nil},

		{"no claim yet", claims.Undelete, claims.Claiming, nil, createClaim, nil},
		{"the claim is not bound yet", claims.Undelete, claims.Claiming, []edit{claim("pv")}, wait, nil},
		{"the claim is bound", claims.Undelete, claims.Claiming, []edit{claim("pv"), bound}, advance, nil},
		{"a chart's claim came first", claims.Restore, claims.Claiming, []edit{claim("")}, wait, nil},
		{"a claim of another class", claims.Restore, claims.Claiming, []edit{claim(""), otherClass}, giveUp, nil},
		{"a claim of another volume", claims.Import, claims.Claiming, []edit{claim("other")}, giveUp, nil},
		{"a claim that is going", claims.Import, claims.Claiming, []edit{claim("pv"), claimDeleted}, giveUp, nil},
		{"no claimRef", claims.Import, claims.Claiming, []edit{noClaimRef}, giveUp, nil},

		{"a copy", claims.Clone, claims.Copying, nil, clone, nil},
		{"a deleted volume that is bound is usable", claims.Clone, claims.Copying, []edit{bound, deleted}, clone, nil},
		{"a deleted volume without a claim", claims.Restore, claims.Restoring, []edit{deleted}, giveUp, nil},
		{"a restore with its claim", claims.Restore, claims.Restoring, []edit{bound, claim("pv"), ownClaim}, rest, nil},
		{"a restore whose claim is gone", claims.Restore, claims.Restoring, []edit{bound}, giveUp, nil},
		{"a restore whose claim is another", claims.Restore, claims.Restoring, []edit{bound, claim("")}, giveUp, nil},
		{"an upload", claims.Import, claims.Receiving, nil, awaitUpload, nil},
		{"an upload to a lost node", claims.Import, claims.Receiving, []edit{homeLost}, giveUp, nil},
		{"the trash", claims.Undelete, claims.Undeleting, nil, undelete, nil},
		{"the trash of a lost node", claims.Undelete, claims.Undeleting, []edit{homeLost}, giveUp, nil},
		{"a volume that got no data", claims.Import, claims.Removing, nil, remove, nil},
		{"its node has yet to release it", claims.Import, claims.Removing, []edit{deleted}, rest, nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			o := observation{
				volume: claims.LocalVolume("pv", newClaim("data", "pv"), localClass, "n2"),
				transfer: claims.Transfer{
					ID:    "id",
					Kind:  tt.kind,
					State: tt.state,
					From:  "n1",
					Claim: &corev1.PersistentVolumeClaimTemplate{},
				},
			}
			for _, apply := range tt.edits {
				apply(&o)
			}
			got := step(o)
			if got.action != tt.want {
				t.Errorf("%s in state %s: action %q, want %q", tt.kind, tt.state, got.action, tt.want)
			}
			var evicted []string
			for _, p := range got.pods {
				evicted = append(evicted, p.Name)
			}
			if diff := cmp.Diff(tt.evicted, evicted); diff != "" {
				t.Errorf("evicted pods (-want +got):\n%s", diff)
			}
		})
	}
}

func TestRemedyForRetainedDataNamesTheNode(t *testing.T) {
	got := stepClaiming(observation{
		volume:   claims.LocalVolume("pv", newClaim("data", "pv"), localClass, "n2"),
		claim:    newClaim("data", "other"),
		transfer: claims.Transfer{Kind: claims.Undelete, Claim: &corev1.PersistentVolumeClaimTemplate{}},
	})
	if want := "--to pv@n2`"; !strings.Contains(got.reason, want) {
		t.Errorf("got the reason %q, want %q in it", got.reason, want)
	}
}
