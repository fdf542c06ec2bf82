package podworker

import (
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/node/endedlogs"
	"github.com/wherry-project/wherry/internal/nodeapi/endedpods"
)

func TestLogsOutliveTheirPod(t *testing.T) {
	tests := []struct {
		name string
		end  func(b *bed, p *corev1.Pod, w *Worker)
		want string
	}{
		{"deleted", func(b *bed, p *corev1.Pod, w *Worker) {
			w.Want(deleted(b.stored(p), 30))
			synctest.Wait()
			w.Want(nil)
		}, "Deleted a: 0 (Completed)"},
		{"evicted", func(_ *bed, _ *corev1.Pod, w *Worker) {
			w.Evict(Eviction{Message: "no space", Disrupted: true})
			<-w.Freed()
			w.Want(nil)
		}, "Evicted a: 0 (Completed)"},
		{"deleted while the node was off", func(b *bed, p *corev1.Pod, _ *Worker) {
			b.reboot()
			w := New(b.node, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: p.UID}}, nil)
			w.Want(nil)
			w.Run(b.ctx)
		}, "Deleted a: unknown"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				b.node.EndedLogs = endedlogs.Open(endedlogs.Config{
					Limits:      endedlogs.Limits{Age: time.Hour, Size: 1 << 20},
					LogDir:      b.node.LogDir,
					NamespaceOf: func(p *corev1.Pod) string { return p.Namespace },
					Log:         b.node.Log,
				})
				p := podOf(corev1.RestartPolicyAlways, con("a", "serve"))
				w := b.run(p)
				b.is(p, "Running Ready | a Running ready")
				tt.end(b, p, w)
				time.Sleep(time.Minute)
				b.empty(p)
				stored, err := b.node.EndedLogs.List(b.ctx, &internalv1.NodeListEndedPodsRequest{NamespaceUid: p.Namespace}, nil)
				if err != nil || len(stored.GetPods()) != 1 {
					b.t.Fatalf("stored: %v, %v; want the pod", stored, err)
				}
				pod := endedpods.Pod{EndedPod: stored.GetPods()[0]}
				if got := pod.GetReason() + " " + pod.Exits(); got != tt.want {
					b.t.Errorf("the pod ended as %q, want %q", got, tt.want)
				}
			})
		})
	}
}
