package restserver

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
)

func TestAccess(t *testing.T) {
	dir, id := t.TempDir(), fmt.Sprintf("%x", sha256.Sum256([]byte("text")))
	all, unmounted := Server(dir), Server(filepath.Join(dir, "unmounted"))
	node := AppendOnly(all, "a_b_c_1")
	for _, step := range []struct {
		server        http.Handler
		request, body string
		want          int
	}{
		{unmounted, "POST /a_b_c_1/", "", 500},
		{unmounted, "GET /a_b_c_1/snapshots/", "", 500}, // not an empty list
		{node, "POST /a_b_c_1/index/" + id, "text", 500},
		{node, "POST /a_b_c_1/", "", 403},
		{all, "POST /a_b_c_1/", "", 200},
		{all, "POST /a_b_c_1/config", "one", 200},
		{all, "POST /a_b_c_1/config", "two", 500},
		{all, "GET /kube/config", "", 400},
		{all, "GET /a_b_c_1/index/../../x", "", 400},
		{node, "POST /a_b_c_1/index/" + id, "text", 200},
		{node, "POST /a_b_c_1/index/" + id, "other", 500},
		{node, "DELETE /a_b_c_1/index/" + id, "", 403},
		{node, "GET /a_b_c_1/index/" + id, "", 200},
		{node, "POST /a_b_c_1/keys/" + id, "text", 403},
		{node, "POST /a_b_c_1/locks/" + id, "text", 200},
		{node, "DELETE /a_b_c_1/locks/" + id, "", 200},
		{node, "GET /cluster/keys/", "", 403},
		{all, "DELETE /a_b_c_1/index/" + id, "", 200},
	} {
		method, path, _ := strings.Cut(step.request, " ")
		w := httptest.NewRecorder()
		if step.server.ServeHTTP(w, httptest.NewRequest(method, path, strings.NewReader(step.body))); w.Code != step.want {
			t.Errorf("%s: %d %s, want %d", step.request, w.Code, w.Body, step.want)
		}
	}
}

func TestCheckNoticesAnotherDirectory(t *testing.T) {
	here, there := Server(t.TempDir()), Server(t.TempDir())
	marker, err := here.Mark()
	_, same := here.Check(marker)
	if _, other := there.Check(marker); err != nil || same != nil || other == nil {
		t.Error(err, same, other)
	}
}
