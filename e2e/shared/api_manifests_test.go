package shared

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
)

// restless lists objects that client-side apply never reports as "unchanged", because
// kubectl's own comparison finds a difference. Reasons are values that are stored in
// another form than they are written (quantities, stringData), lists without a merge
// key in which the server sets defaults, and the selector of a disruption budget. The
// generation and the empty diff show that the objects do not change.
var restless = []string{
	"deployment.apps/redis-follower", "secret/db", "statefulset.apps/postgres", "deployment.apps/prometheus", "poddisruptionbudget.policy/",
}

// TestManifests applies typical user manifests, both client-side and server-side, and
// then applies them again: unchanged objects must stay as they are and show no diff.
func TestManifests(t *testing.T) {
	files, err := filepath.Glob("../testdata/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("no manifests: %v", err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, way := range []string{"client", "server"} {
			t.Run(strings.TrimSuffix(filepath.Base(file), ".yaml")+"-"+way, func(t *testing.T) {
				t.Parallel()
				ns := harness.Namespace(t)
				k := &shell{t: t, ns: ns, dir: "/run/" + ns, program: "wherry", member: harness.Members[len(way)%len(harness.Members)]}
				// Give cluster-scoped objects unique names.
				k.has("all.yaml", strings.ReplaceAll(string(text), "e2e-", ns+"-"))
				k.manifests(way == "server")
			})
		}
	}
}

// manifests applies all.yaml, twice, and deletes it.
func (k *shell) manifests(server bool) {
	k.t.Helper()
	how, first, second := "", "created", "unchanged"
	if server {
		how, first, second = " --server-side", "serverside-applied", "serverside-applied"
	}
	each := func(out, want string) {
		k.t.Helper()
		for line := range strings.Lines(out) {
			quiet := want != "unchanged" || !strings.HasSuffix(line, " configured\n") ||
				!slices.ContainsFunc(restless, func(name string) bool { return strings.HasPrefix(line, name) })
			if quiet && !strings.HasPrefix(line, "Warning: ") && !strings.HasSuffix(strings.TrimSpace(line), want) {
				k.t.Errorf("want %s: %s", want, line)
			}
		}
		if out == "" {
			k.t.Error("the command printed nothing")
		}
	}
	each(k.does("$K apply -f all.yaml --dry-run=server"+how), first+" (server dry run)")
	each(k.does("$K apply -f all.yaml"+how), first)
	k.same("-f all.yaml" + how)
	each(k.does("$K apply -f all.yaml"+how), second)
	k.same("-f all.yaml" + how)
	if !server {
		// Objects applied client-side can then be applied server-side.
		k.does("$K apply --server-side --force-conflicts -f all.yaml")
		k.same("--server-side --force-conflicts -f all.yaml")
	}
	k.is("$K get -f all.yaml -o jsonpath='{.items[*].metadata.generation}' | tr -d ' 1'", "")
	each(k.does("$K delete -f all.yaml --timeout=230s | sed 's/ from .* namespace$//'"), "deleted")
	k.is("$K get -f all.yaml --ignore-not-found -o name", "")
}

// same waits until diff finds no difference. One call may find a difference, because diff reads an
// object twice and the object's status can change in between.
func (k *shell) same(flags string) {
	k.t.Helper()
	k.until("$K diff " + flags)
}
