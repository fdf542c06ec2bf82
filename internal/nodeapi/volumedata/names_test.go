package volumedata

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
)

// TestNodeCannotChooseURL checks that no answer of a node leads a request to another path.
func TestNodeCannotChooseURL(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/proxy/deletedvolumes":
			fmt.Fprint(w, `{"items": [{"metadata": {"name": "../../configmaps/a"}}, {"metadata": {"name": "good"}}, {},
				{"metadata": {"name": "a$(reboot)"}}, {"metadata": {"name": "a@n2"}},
				{"metadata": {"name": "a"}, "spec": {"claimRef": {"name": "in-every-namespace"}}},
				{"metadata": {"name": "a"}, "spec": {"claimRef": {"name": "\u001b[2J"}}}]}`)
		case "/proxy/deletedvolumes/moved":
			http.Redirect(w, r, "/configmaps/a", http.StatusTemporaryRedirect)
		default:
			t.Errorf("%s %s was sent", r.Method, r.URL)
		}
	}))
	defer server.Close()
	at, err := url.Parse(server.URL + "/proxy")
	if err != nil {
		t.Fatal(err)
	}
	n := Node{Name: "n1", URL: at, Transport: server.Client().Transport}
	if list, err := n.Deleted(t.Context()); err == nil || len(list) != 1 || list[0].Name != "good" {
		t.Errorf("%d deleted volumes, %v", len(list), err)
	}
	for _, name := range []string{"../../configmaps/a", "..", "%2e%2e", "moved"} {
		if err := n.Purge(t.Context(), name); err == nil {
			t.Errorf("%q was purged", name)
		}
	}
}
