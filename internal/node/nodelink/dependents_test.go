package nodelink

import (
	"maps"
	"reflect"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
)

// assigned is a Handler that keeps the assignment.
type assigned struct {
	Handler
	objects assignment.Objects
}

func (a assigned) Apply(u Update) {
	for key, obj := range u.Changes() {
		a.objects[key] = obj
		if obj == nil {
			delete(a.objects, key)
		}
	}
}

// One member sends two steps that cancel out. The other member sends both as one difference, which overtakes the second step.
func TestOverlappingDifferencesLoseNothing(t *testing.T) {
	meta := metav1.ObjectMeta{Namespace: "shop", Name: "x"}
	secret := &corev1.Secret{ObjectMeta: meta}
	closed := &networkingv1.NetworkPolicy{ObjectMeta: meta}
	open := closed.DeepCopy()
	open.Spec.Ingress = []networkingv1.NetworkPolicyIngressRule{{}}
	removal := func(o api.Object) Update {
		return Update{Remove: []*internalv1.ObjectName{{Resource: assignment.KeyOf(o).Resource, Namespace: "shop", Name: "x"}}}
	}
	tests := []struct {
		name      string
		objects   []api.Object
		firstStep Update
	}{
		{"the Secret of a replaced pod", []api.Object{secret}, removal(secret)},
		{"the policy of a replaced pod", []api.Object{closed}, removal(closed)},
		{"a peer that came and went", []api.Object{closed}, Update{Put: []api.Object{open}}},
		{"the Secret of a pod that came and went", nil, Update{Put: []api.Object{secret}}},
	}
	for _, tt := range tests {
		node := assigned{objects: assignment.Objects{}}
		s := &sequencer{handler: node}
		stepwise, batched := dependents{}, dependents{}
		s.apply(Update{Revision: 1, Full: true, Put: tt.objects}, stepwise)
		s.apply(Update{Revision: 1, Full: true, Put: tt.objects}, batched)
		want := maps.Clone(node.objects)
		tt.firstStep.Revision = 2
		s.apply(tt.firstStep, stepwise)
		s.apply(Update{Revision: 3}, batched)
		if !reflect.DeepEqual(node.objects, want) {
			t.Errorf("%s: the node has %v, want %v", tt.name, node.objects, want)
		}
	}
}
