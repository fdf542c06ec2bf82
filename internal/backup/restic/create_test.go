package restic

import (
	"errors"
	"net/http"
	"path"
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
		} else if strings.Contains(request.URL.Path, "/keys/") {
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
