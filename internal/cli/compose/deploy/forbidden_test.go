package deploy

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
)

func TestUserWithoutRightsGetsTheNamespacesError(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }))
	defer server.Close()
	p := New(Config{Name: "shop", Namespace: "shop", Kube: kubernetes.NewForConfigOrDie(&rest.Config{Host: server.URL, QPS: -1})})
	for range 20 {
		if _, err := p.Containers(t.Context(), nil); err == nil || !strings.Contains(err.Error(), "get namespaces shop") {
			t.Fatalf("got the error %v, want that of the namespace", err)
		}
	}
}
