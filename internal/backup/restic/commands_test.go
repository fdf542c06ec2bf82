package restic

import (
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/backup/restserver"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestForgetAndPrune checks with the real restic that exactly the named snapshots and their data go.
func TestForgetAndPrune(t *testing.T) {
	testkit.NeedsRoot(t)
	dir := t.TempDir()
	r := Repository{Location: Location{Address: dir}, Name: "cluster", Password: "secret"}
	if _, err := r.Create(t.Context()); err != nil {
		t.Fatal(err)
	}
	backUp := func(text string) string {
		return must(r.Backup(t.Context(), Source{Stream: strings.NewReader(text), File: "file", Tag: "tag"})).ID
	}
	packs := func() int { return len(must(filepath.Glob(dir + "/cluster/data/*/*"))) }
	old := backUp("old")
	newest := backUp("newest")

	refusing := r // its server only claims to have deleted the snapshot
	refusing.Remote = http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if req.Method != http.MethodDelete || !strings.Contains(req.URL.Path, "/snapshots/") {
			restserver.Server(dir).ServeHTTP(w, req)
		}
	})
	if err := refusing.Forget(t.Context(), []string{old}); err == nil {
		t.Error("forget has succeeded although the server has kept the snapshot")
	}

	before := packs()
	if err := r.Forget(t.Context(), []string{old}); err != nil {
		t.Fatal(err)
	}
	if err := r.Prune(t.Context()); err != nil {
		t.Fatal(err)
	}
	if after := packs(); after >= before {
		t.Errorf("%d packs after Prune, want fewer than %d", after, before)
	}
	if list := must(r.Snapshots(t.Context())); len(list) != 1 || list[0].ID != newest {
		t.Errorf("snapshots: got %+v, want only %s", list, newest)
	}
	if got := dump(t, r, newest); got != "newest" {
		t.Errorf("the remaining snapshot has %q, want %q", got, "newest")
	}
}

// TestPruneKeepsOriginalOfForgedDuplicate adds files only, as a node can. They claim to have the data of a backup.
func TestPruneKeepsOriginalOfForgedDuplicate(t *testing.T) {
	testkit.NeedsRoot(t)
	no := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	r := Repository{Location: Location{Address: dir}, Name: "cluster", Password: "secret"}
	must(r.Create(t.Context()))
	no(os.CopyFS(dir+"/twin/cluster", os.DirFS(dir+"/cluster")))
	twin := r
	twin.Location.Address = dir + "/twin"
	backUp := func(to Repository) string {
		return must(to.Backup(t.Context(), Source{Stream: strings.NewReader("text"), File: "file", Tag: "tag"})).ID
	}
	snapshot := backUp(r)
	backUp(twin)
	addDuplicates := func(forged bool) {
		index := must(filepath.Glob(dir + "/twin/cluster/index/*"))
		for _, name := range append(must(filepath.Glob(dir+"/twin/cluster/data/*/*")), index...) {
			content := must(os.ReadFile(name))
			if forged && strings.Contains(name, "/cluster/data/") {
				content[0]++
			}
			added := strings.Replace(name, "/twin/", "/", 1)
			no(os.MkdirAll(filepath.Dir(added), 0o700))
			no(os.WriteFile(added, content, 0o600))
		}
	}
	packs := func() int { return len(must(filepath.Glob(dir + "/cluster/data/*/*"))) }

	addDuplicates(true)
	before := packs()
	if err := r.Prune(t.Context()); !errors.Is(err, errUnverified) || packs() != before {
		t.Fatalf("with forged duplicates: got %v and %d packs, want %v and %d packs", err, packs(), errUnverified, before)
	}

	addDuplicates(false)
	if err := r.Prune(t.Context()); err != nil || packs() >= before {
		t.Fatalf("with intact duplicates: got %v and %d packs, want fewer than %d", err, packs(), before)
	}

	addDuplicates(true)
	no(r.Forget(t.Context(), []string{snapshot}))
	if err := r.Prune(t.Context()); err != nil || packs() != 0 {
		t.Errorf("without a snapshot: got %v and %d packs, want none", err, packs())
	}
}

// dump returns the text of the file in a snapshot.
func dump(t *testing.T, r Repository, snapshot string) string {
	t.Helper()
	var text strings.Builder
	err := r.Dump(t.Context(), snapshot, "/file", func(from io.Reader) error {
		_, err := io.Copy(&text, from)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return text.String()
}
