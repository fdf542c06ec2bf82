package claims

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestSavedClaimSurvivesItsVolume(t *testing.T) {
	written := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "shop",
			Name:      "data",
			Labels:    map[string]string{"app.kubernetes.io/managed-by": "Helm"},
			Annotations: map[string]string{
				corev1.LastAppliedConfigAnnotation: "{}",
				corev1.BetaStorageClassAnnotation:  LocalClass,
			},
			ManagedFields: []metav1.ManagedFieldsEntry{{Manager: "flux"}},
		},
		Spec: corev1.PersistentVolumeClaimSpec{
			StorageClassName: new(LocalClass),
			DataSource:       &corev1.TypedLocalObjectReference{Kind: "PersistentVolumeClaim", Name: "seed"},
		},
	}
	v := LocalVolume("pv", written, &storagev1.StorageClass{}, "n1")

	bound := written.DeepCopy()
	bound.UID = "uid"
	bound.Finalizers = []string{Finalizer}
	bound.Spec.VolumeName = v.Name
	bound.Annotations[BindCompleted] = "yes"
	bound.Annotations[SelectedNode] = "n1"
	bound.ManagedFields = append(bound.ManagedFields,
		metav1.ManagedFieldsEntry{Manager: "kube-controller-manager"},
		metav1.ManagedFieldsEntry{Manager: "kubelet", Subresource: "status"})
	if WithTemplate(v, bound) != v {
		t.Error("the binding changes the saved claim")
	}
	if diff := cmp.Diff(written, TemplateOf(Description(v))); diff != "" {
		t.Errorf("saved claim (-want +got):\n%s", diff)
	}
	bound.Labels["tier"] = "db"
	if got := TemplateOf(WithTemplate(v, bound)).Labels; got["tier"] != "db" {
		t.Errorf("the saved claim has the labels %v, want the new label too", got)
	}
}

func TestOwns(t *testing.T) {
	for _, tt := range []struct {
		name string
		// kind is the last transfer of a volume of the namespace shop, and namespace that of the data.
		kind       TransferKind
		namespace  string
		sameVolume bool
		byHand     bool
		want       bool
	}{
		{name: "an import over data of the namespace", kind: Import, namespace: "shop", want: true},
		{name: "an import over foreign data", kind: Import, namespace: "victim"},
		{name: "a restore over foreign data", kind: Restore, namespace: "victim"},
		{name: "a move to foreign data", kind: Move, namespace: "victim"},
		{name: "adopted data", kind: Undelete, namespace: "victim", want: true},
		{name: "a volume that was written by hand", namespace: "victim", byHand: true, want: true},
		{name: "an import over foreign data whose annotation was removed", namespace: "victim"},
		{name: "a deleted volume that was created again", namespace: "shop", want: true},
		{name: "a volume that was given another claim", kind: Import, namespace: "victim", sameVolume: true, want: true},
		{name: "data without a description", kind: Import, want: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{UID: "new"}}
			v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "shop"}
			v = with(v, Transfer{Kind: tt.kind})
			if !tt.byHand {
				v.Annotations[ProvisionedBy] = LocalDriver
			}
			description := &corev1.PersistentVolume{}
			if tt.namespace != "" {
				description.Spec.ClaimRef = &corev1.ObjectReference{Namespace: tt.namespace}
			}
			if tt.sameVolume {
				description.UID = v.UID
			}
			if got := Owns(v, description); got != tt.want {
				t.Errorf("Owns = %v, want %v", got, tt.want)
			}
		})
	}
}

func TestWhichTransfersAdmitAClaim(t *testing.T) {
	for transfer, want := range map[string]bool{
		`{"kind": "Restore", "state": "Done"}`:               true,
		`{"kind": "Restore", "state": "Failed"}`:             false,
		`{"kind": "Revert", "state": "Done", "partOf": "r"}`: true,
		`{"kind": "Revert", "state": "Done"}`:                false,
		`{"kind": "Copy", "state": "Done"}`:                  false,
	} {
		v := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{TransferAnnotation: transfer}}}
		if got := Admitted(v); got != want {
			t.Errorf("%s: got %v, want %v", transfer, got, want)
		}
	}
}
