package restserver

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
)

// id is the name of a file with the content "text".
var id = fmt.Sprintf("%x", sha256.Sum256([]byte("text")))

// send sends a request such as "GET /path".
func send(h http.Handler, request, body string) *httptest.ResponseRecorder {
	method, path, _ := strings.Cut(request, " ")
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(method, path, strings.NewReader(body)))
	return w
}

func TestAccess(t *testing.T) {
	dir := t.TempDir()
	all := Server(dir)
	unmounted := Server(filepath.Join(dir, "unmounted"))
	node := AppendOnly(all, "a_b_c_1")
	index := "/a_b_c_1/index/" + id
	for _, step := range []struct {
		name          string
		server        http.Handler
		request, body string
		status        int
		answer        string
	}{
		{"create without the disk", unmounted, "POST /a_b_c_1/", "", 500, ""},
		{"no empty list without the disk", unmounted, "GET /a_b_c_1/snapshots/", "", 500, ""},
		{"a relative directory", Server("dir"), "POST /a_b_c_1/", "", 400, ""},
		{"add to a missing repository", node, "POST " + index, "text", 500, ""},
		{"a node creates a repository", node, "POST /a_b_c_1/", "", 403, ""},
		{"create", all, "POST /a_b_c_1/", "", 200, ""},
		{"write the config", all, "POST /a_b_c_1/config", "first", 200, ""},
		{"replace the config", all, "POST /a_b_c_1/config", "second", 500, ""},
		{"delete the config", all, "DELETE /a_b_c_1/config", "", 405, ""},
		{"the config is unchanged", all, "GET /a_b_c_1/config", "", 200, "first"},
		{"another program's file", all, "GET /kube/config", "", 400, ""},
		{"a path that leads out", all, "GET /a_b_c_1/index/../../x", "", 400, ""},
		{"a node adds a file", node, "POST " + index, "text", 200, ""},
		{"a node replaces it", node, "POST " + index, "other", 500, ""},
		{"a node deletes it", node, "DELETE " + index, "", 403, ""},
		{"the file is unchanged", node, "GET " + index, "", 200, "text"},
		{"the list has it", node, "GET /a_b_c_1/index/", "", 200, `[{"name":"` + id + `","size":4}]`},
		{"a node adds a key", node, "POST /a_b_c_1/keys/" + id, "text", 403, ""},
		{"a node locks", node, "POST /a_b_c_1/locks/" + id, "text", 200, ""},
		{"a node unlocks", node, "DELETE /a_b_c_1/locks/" + id, "", 200, ""},
		{"a node reads another repository", node, "GET /cluster/keys/", "", 403, ""},
		{"delete a directory", all, "DELETE /a_b_c_1/index/", "", 405, ""},
		{"delete the repository", all, "DELETE /a_b_c_1/", "", 405, ""},
		{"delete a file", all, "DELETE " + index, "", 200, ""},
		{"delete it again", all, "DELETE " + index, "", 404, ""},
		{"the list is empty", all, "GET /a_b_c_1/index/", "", 200, "[]"},
	} {
		w := send(step.server, step.request, step.body)
		if w.Code != step.status || !strings.HasPrefix(w.Body.String(), step.answer) {
			t.Errorf("%s: %s: got %d %q, want %d %q",
				step.name, step.request, w.Code, w.Body, step.status, step.answer)
		}
	}
}

func TestCopyWithoutEmptyDirectories(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(dir+"/cluster", 0o700); err != nil {
		t.Fatal(err)
	}
	for _, request := range []string{"GET /cluster/locks/", "POST /cluster/locks/" + id, "POST /cluster/data/" + id} {
		if w := send(Server(dir), request, "text"); w.Code != http.StatusOK {
			t.Errorf("%s: got %d %q, want 200", request, w.Code, w.Body)
		}
	}
}

func TestSnapshotRemovesOnlyOldTemporaryFiles(t *testing.T) {
	dir := t.TempDir()
	s := Server(dir)
	send(s, "POST /cluster/", "")
	send(s, "POST /cluster/index/"+id, "text")
	old := time.Now().Add(-25 * time.Hour)
	err := errors.Join(
		os.WriteFile(dir+"/cluster/tmp/old", nil, 0o600),
		os.WriteFile(dir+"/cluster/tmp/new", nil, 0o600),
		os.Chtimes(dir+"/cluster/tmp/old", old, old),
		os.Chtimes(dir+"/cluster/index/"+id, old, old),
	)
	if err != nil {
		t.Fatal(err)
	}
	send(s, "POST /cluster/snapshots/"+id, "text")
	got, err := fs.Glob(os.DirFS(dir), "cluster/*/*")
	want := []string{"cluster/index/" + id, "cluster/snapshots/" + id, "cluster/tmp/new"}
	if diff := cmp.Diff(want, got); diff != "" || err != nil {
		t.Errorf("files, with the error %v (-want +got):\n%s", err, diff)
	}
}

// TestLinksDoNotLeadOut checks what a node can put into a directory that all machines have mounted.
func TestLinksDoNotLeadOut(t *testing.T) {
	for _, c := range []struct{ name, link, to, request string }{
		{"remove old files", "cluster/tmp", "", "POST /cluster/snapshots/" + id},
		{"delete a file", "cluster/locks", "", "DELETE /cluster/locks/" + id},
		{"read a file", "cluster/config", id, "GET /cluster/config"},
		{"list a directory", "cluster/keys", "", "GET /cluster/keys/"},
		{"write a file", "cluster/data", "", "POST /cluster/data/" + id},
		{"create a repository", "a_b_c_1", "", "POST /a_b_c_1/"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			outside := t.TempDir()
			err := errors.Join(
				os.Mkdir(dir+"/cluster", 0o700),
				os.WriteFile(outside+"/"+id, []byte("text"), 0o600),
				os.Chtimes(outside+"/"+id, time.Unix(1, 0), time.Unix(1, 0)),
				os.Symlink(outside+"/"+c.to, dir+"/"+c.link),
			)
			if err != nil {
				t.Fatal(err)
			}
			if w := send(Server(dir), c.request, "text"); w.Code != http.StatusInternalServerError {
				t.Errorf("%s: got %d %q, want 500", c.request, w.Code, w.Body)
			}
			if got, err := fs.Glob(os.DirFS(outside), "*"); len(got) != 1 || got[0] != id {
				t.Errorf("files outside: got %v, %v; want only %s", got, err, id)
			}
		})
	}
}

func TestPipesDoNotBlock(t *testing.T) {
	dir := t.TempDir()
	err := errors.Join(os.Mkdir(dir+"/cluster", 0o700),
		unix.Mkfifo(dir+"/cluster/config", 0o600), unix.Mkfifo(dir+"/cluster/keys", 0o600))
	if err != nil {
		t.Fatal(err)
	}
	for _, request := range []string{"GET /cluster/config", "GET /cluster/keys/", "POST /cluster/keys/" + id} {
		if w := send(Server(dir), request, "text"); w.Code != http.StatusInternalServerError {
			t.Errorf("%s: got %d %q, want 500", request, w.Code, w.Body)
		}
	}
}

func TestReserve(t *testing.T) {
	for _, c := range []struct {
		name string
		// All sizes are in MiB.
		total, free uint64
		size        int64
		want        bool
	}{
		{"a twentieth of a small disk stays free", 100, 10, 5, true},
		{"more than that", 100, 10, 6, false},
		{"256 MiB of a large disk stay free", 1 << 20, 300, 44, true},
		{"more than that on a large disk", 1 << 20, 300, 45, false},
		{"a file system without a size", 0, 0, 45, true},
	} {
		if got := fits(c.size<<20, unix.Statfs_t{Bsize: 1 << 20, Blocks: c.total, Bavail: c.free}); got != c.want {
			t.Errorf("%s: %d MiB fit into %d of %d: %v, want %v",
				c.name, c.size, c.free, c.total, got, c.want)
		}
	}
}

func TestCheckNoticesAnotherDirectory(t *testing.T) {
	here := Server(t.TempDir())
	marker, err := here.Mark()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := here.Check(marker); err != nil {
		t.Errorf("the same directory: %v", err)
	}
	if _, err := Server(t.TempDir()).Check(marker); err == nil {
		t.Error("another directory has passed the check")
	}
	if files, err := os.ReadDir(string(here)); len(files) != 1 {
		t.Errorf("the directory has %v (%v), want only the marker", files, err)
	}
}
