package netview

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/svcproxy"
)

func TestChangesGiveTheSameRulesAsAFullUpdate(t *testing.T) {
	v, r := New("n1"), rand.New(rand.NewPCG(1, 2))
	var previous, copied []svcproxy.Service
	for round := range 200 {
		for range 1 + r.IntN(4) {
			meta := metav1.ObjectMeta{Namespace: []string{"a", "a-b"}[r.IntN(2)], Name: fmt.Sprint("s", r.IntN(6))}
			if ip := []string{"", corev1.ClusterIPNone, "10.96.0.1", "10.96.0.2"}[r.IntN(4)]; ip != "" {
				v.Put(&corev1.Service{ObjectMeta: meta, Spec: corev1.ServiceSpec{ClusterIP: ip}})
			} else {
				v.Delete(api.Key{Resource: "services", Namespace: meta.Namespace, Name: meta.Name})
			}
		}
		full := New("n1")
		for _, s := range v.services {
			full.Put(s)
		}
		got, want := v.Proxy(svcproxy.Config{}).Services, full.Proxy(svcproxy.Config{}).Services
		if len(got)+len(want) > 0 && !reflect.DeepEqual(got, want) {
			t.Fatalf("round %d: got %v, want %v", round, got, want)
		}
		if !reflect.DeepEqual(previous, copied) {
			t.Fatalf("round %d modified the previous result", round)
		}
		previous, copied = got, slices.Clone(got)
	}
}
