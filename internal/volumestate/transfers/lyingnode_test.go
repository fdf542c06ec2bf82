package transfers

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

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
