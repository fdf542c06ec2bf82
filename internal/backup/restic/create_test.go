package restic

import (
	"errors"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/internal/backup/restserver"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestCreateOnlyUploads checks that no key depends on a file of the location, and that nothing is overwritten.
func TestCreateOnlyUploads(t *testing.T) {
	testkit.NeedsRoot(t)
	dir := t.TempDir()
	var mu sync.Mutex
	var uploads []string
	var keysRead bool
	r := Repository{Location: Location{Address: dir}, Name: "cluster", Password: "own"}
	r.Remote = http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if request.Method == http.MethodPost {
			uploads = append(uploads, request.URL.Path)
			if keysRead {
				t.Errorf("%s is uploaded after keys were read from the location", request.URL.Path)
			}
		} else if strings.HasSuffix(path.Dir(path.Clean(request.URL.Path)), "/keys") {
			keysRead = true
		}
		restserver.Server(dir).ServeHTTP(w, request)
	})
	identity, err := r.Create(t.Context(), "passphrase")
	if err != nil {
		t.Fatal(err)
	}
	r.Password = "other"
	if _, err := r.Create(t.Context()); !errors.Is(err, ErrPassword) {
		t.Errorf("create it a second time: got %v, want %v", err, ErrPassword)
	}
	mu.Lock()
	defer mu.Unlock()
	if len(uploads) > 2 {
		uploads[2] = path.Dir(uploads[2]) // the passphrase's key
	}
	want := []string{"/cluster/", "/cluster/config", "/cluster/keys", "/cluster/keys/" + identity.KeyID}
	if diff := cmp.Diff(want, uploads); diff != "" {
		t.Errorf("uploads (-want +got):\n%s", diff)
	}
}

// TestCreateRefusesPartialRepository has a repository that lacks only its config. With a new config, its
// backups would count as garbage.
func TestCreateRefusesPartialRepository(t *testing.T) {
	testkit.NeedsRoot(t)
	dir := t.TempDir()
	keys := filepath.Join(dir, "cluster", "keys")
	if err := os.MkdirAll(keys, 0o700); err != nil {
		t.Fatal(err)
	}
	key := filepath.Join(keys, strings.Repeat("a", 64))
	if err := os.WriteFile(key, []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}
	r := Repository{Location: Location{Address: dir}, Name: "cluster", Password: "own"}
	if _, err := r.Create(t.Context()); !errors.Is(err, ErrUnfinished) {
		t.Errorf("got %v, want %v", err, ErrUnfinished)
	}
	files := append(must(filepath.Glob(dir+"/cluster/config")), must(filepath.Glob(dir+"/cluster/*/*"))...)
	if diff := cmp.Diff([]string{key}, files); diff != "" {
		t.Errorf("files (-want +got):\n%s", diff)
	}
}
