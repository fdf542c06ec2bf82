package transfers

import (
	"context"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit/lyingnode"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/secondaries"
)

func TestLyingNodeWithATaintGetsNoData(t *testing.T) {
	honest := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", Annotations: map[string]string{claims.LocalCapacity: "1000"}}}
	honest.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	liar := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "liar"}}
	liar.Spec.Taints = []corev1.Taint{{Key: "untrusted", Effect: corev1.TaintEffectNoSchedule}}
	for _, lie := range lyingnode.All() {
		for _, pods := range [][]*corev1.Pod{nil, {{}}} {
			if got, _ := (secondaries.Request{Pods: pods}).Choose([]*corev1.Node{lie.Node(liar, honest)}, nil); got != "" {
				t.Errorf("%s, with %d pods: the liar gets a second copy", lie.Name, len(pods))
			}
			got, err := Demand{Bytes: 1, Pods: pods}.Choose([]*corev1.Node{lie.Node(liar, honest), honest}, nil)
			if got != "n1" || err != nil {
				t.Errorf("%s, with %d pods: the data go to %q (%v), want n1", lie.Name, len(pods), got, err)
			}
		}
	}
}

// classAndNodes has one StorageClass and some nodes.
type classAndNodes struct {
	Objects
	class *storagev1.StorageClass
	nodes []api.Object
}

func (c classAndNodes) Get(_ context.Context, t api.Target) (api.Object, error) {
	if t.Resource != "storageclasses" {
		return nil, apierr.NotFound(t.Resource, t.Name)
	}
	return c.class, nil
}

func (c classAndNodes) List(_ context.Context, t api.Target, _ api.Selection) ([]api.Object, error) {
	if t.Resource != "nodes" {
		return nil, nil
	}
	return c.nodes, nil
}

func TestLyingNodeOutsideTheClassGetsNoData(t *testing.T) {
	const trusted = "node-restriction.kubernetes.io/trusted"
	ready := func(name, room string, labels map[string]string) *corev1.Node {
		n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels}}
		n.Annotations = map[string]string{claims.LocalCapacity: room}
		n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		return n
	}
	honest := ready("n1", "1000", map[string]string{trusted: "yes"})
	liar := ready("liar", "1000000", nil)
	class := &storagev1.StorageClass{AllowedTopologies: []corev1.TopologySelectorTerm{{
		MatchLabelExpressions: []corev1.TopologySelectorLabelRequirement{{Key: trusted, Values: []string{"yes"}}},
	}}}
	claim := &corev1.PersistentVolumeClaim{Spec: corev1.PersistentVolumeClaimSpec{StorageClassName: new("trusted")}}
	c := &Client{Objects: classAndNodes{class: class, nodes: []api.Object{honest, liar}}}
	if got, err := c.Place(t.Context(), claim, "", "liar", Demand{Bytes: 1}); got != "n1" || err != nil {
		t.Errorf("the data go to %q (%v), want n1", got, err)
	}
	got, err := c.Place(t.Context(), claim, "", "", Demand{Bytes: 2000})
	if err == nil || !strings.Contains(err.Error(), "allowedTopologies") {
		t.Errorf("data that are too large for n1 go to %q (%v), want a refusal", got, err)
	}
}
