package cluster_test

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func TestRemovalStrandsNoClaimThatFailsOver(t *testing.T) {
	b := newBed(t)
	b.joinNode(b.token(node, 0), "n1")
	writer := b.api.As(api.User{Name: admission.ReplicaCalls, Groups: testcluster.Admin.Groups})
	ready := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2"}}
	ready.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	must(writer.Create(t.Context(), ready))
	for name, secondary := range map[string]string{"in-sync": "n2", "stale": "n2", "no-node": "n3"} {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}}
		claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
		claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
		claim = must(writer.Create(t.Context(), claim)).(*corev1.PersistentVolumeClaim)
		r := claims.NewReplication("n1", secondary, 1)
		r.Secret = "S"
		r.InSync = name != "stale"
		must(writer.Create(t.Context(), claims.WithReplication(claims.LocalVolume(name, claim, &storagev1.StorageClass{}, "n1"), r)))
	}

	got := subjectNames(must(b.admin().RemoveNode(t.Context(), &wherryv1.RemoveNodeRequest{Name: "n1"})).GetStrandedClaims())

	if want := []string{"default/no-node", "default/stale"}; !slices.Equal(got, want) {
		t.Errorf("the removal of n1 strands %q, want %q", got, want)
	}
}
