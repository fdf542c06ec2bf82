package backupscheduler

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/backup/job"
)

func TestUnrelatedClaimFollowsNoClaimToATaintedNode(t *testing.T) {
	for _, pair := range [][2]string{{"a", "b"}, {"b", "a"}} {
		tolerated, unrelated := pair[0], pair[1]
		run(t, tolerated, func(b *bed) {
			b.addNode("n2", "10Gi")
			series := map[string]string{}
			for _, claim := range []string{"a", "b"} {
				series[claim] = b.addClaim(claim, "n1")
				b.backUp(series[claim], "saved", fromClone)
			}
			use := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: tolerated}}
			b.put("pods", &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: shop, Name: "p", UID: "p"}, Spec: corev1.PodSpec{
				Tolerations:  []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
				NodeSelector: map[string]string{"edge": "yes"},
				Volumes:      []corev1.Volume{{Name: "v", VolumeSource: use}},
			}})
			b.do(view.backupState, job.StateRepository)
			b.no(b.restoreControlPlane(time.Time{}))
			b.loseNode("n1")
			b.changeNode("n2", func(n *corev1.Node) {
				n.Labels = map[string]string{"edge": "yes"}
				n.Spec.Taints = []corev1.Taint{{Key: "untrusted", Effect: corev1.TaintEffectNoExecute}}
			})
			b.addNode("n3", "10Gi")
			b.lead()
			pass(3 * time.Minute)
			b.stopLeader()
			b.equal("the node of the tolerating pod's claim", b.entry(series[tolerated]).Node, "n2")
			b.equal("the node of the other claim", b.entry(series[unrelated]).Node, "n3")
		})
	}
}
