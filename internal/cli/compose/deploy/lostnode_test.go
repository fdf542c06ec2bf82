package deploy

import (
	"strings"
	"testing"
)

// progressLog collects the details of long work.
type progressLog struct{ strings.Builder }

func (l *progressLog) Set(detail string) { l.WriteString(detail) }
func (l *progressLog) Done()             {}

func TestPsAndDownNameALostNode(t *testing.T) {
	t.Parallel()
	for _, taint := range []string{"", "{key: node.kubernetes.io/unreachable, effect: NoExecute}"} {
		w := newFixture(t)
		w.up("services: {web: {image: app, restart: always}}", UpOptions{})
		w.put("{apiVersion: v1, kind: Node, metadata: {name: n1}, spec: {taints: [" + taint + "]}}")
		rows, err := w.project().Containers(t.Context(), nil)
		w.must(err)
		var waits progressLog
		w.Progress = func(string) Progress { return &waits }
		w.must(w.project().Down(t.Context(), DownOptions{}))
		for command, text := range map[string]string{"ps": rows[0].Status, "down": waits.String()} {
			if want := taint != ""; strings.Contains(text, "node n1 does not answer") != want {
				t.Errorf("with the taint %q, %s prints %q; want the node named: %v", taint, command, text, want)
			}
		}
	}
}
