package podworker

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// TestLogLinks checks the links by which log collectors find the logs of containers.
func TestLogLinks(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con("a", "false"))
		w := b.run(p)
		time.Sleep(2 * time.Minute) // the container has run more than twice
		dir := filepath.Join(filepath.Dir(b.node.LogDir), "containers")
		links, err := os.ReadDir(dir)
		if err != nil || len(links) != 2 {
			t.Fatalf("links %v, %v; want those of the last two runs", links, err)
		}
		for _, l := range links {
			if !regexp.MustCompile(`^p_demo_a-[0-9a-f]{64}\.log$`).MatchString(l.Name()) {
				t.Errorf("link %s", l.Name())
			}
			to, err := os.Readlink(filepath.Join(dir, l.Name()))
			if err != nil || filepath.Dir(to) != filepath.Join(LogDir(b.node.LogDir, p), "a") {
				t.Errorf("%s leads to %s, %v", l.Name(), to, err)
			}
		}
		w.Want(deleted(b.stored(p), 1))
		time.Sleep(5 * time.Second)
		b.removed(p, w)
		if links, err := os.ReadDir(dir); err != nil || len(links) > 0 {
			t.Errorf("links are left: %v, %v", links, err)
		}
	})
}
