package podworker

import (
	"context"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
)

func TestContainerWaitsForItsClient(t *testing.T) {
	for _, c := range []struct {
		name, program string
		delay         time.Duration
		fails         bool
		want          string
	}{
		{"in time", "serve", clientWait / 2, false, "Running Ready | a Running ready"},
		{"no program", "missing", 0, true, "Failed | a StartError/128"},
		{"too late", "serve", 2 * clientWait, false, "Failed | a StartError/128"},
	} {
		t.Run(c.name, func(t *testing.T) {
			inBubble(t, func(b *bed) {
				p := podOf(corev1.RestartPolicyNever, con("a", c.program))
				p.Annotations = map[string]string{podspec.ContainerOptions: `{"a": {"awaitAttach": true}}`}
				w := b.run(p)
				b.is(p, "Pending | a WaitingForAttach")
				time.Sleep(c.delay)
				if err := w.StartForClient(context.Background(), "a"); (err != nil) != c.fails {
					t.Errorf("got the error %v; want an error: %v", err, c.fails)
				}
				b.is(p, c.want)
			})
		})
	}
}
