package ui

import (
	"net/http"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/wherry-project/wherry/internal/testkit/lyingnode"
)

// forge changes all objects of a resource.
func forge[T any](c *fakeCluster, resource string, change func(*T) *T) {
	for i, fields := range c.objects[resource] {
		obj := new(T)
		err := runtime.DefaultUnstructuredConverter.FromUnstructured(fields, obj)
		if err == nil {
			c.objects[resource][i], err = runtime.DefaultUnstructuredConverter.ToUnstructured(change(obj))
		}
		if err != nil {
			c.t.Fatal(err)
		}
	}
}

func TestLyingNode(t *testing.T) {
	for _, lie := range lyingnode.All() {
		inCluster(t, func(c *fakeCluster) {
			forge(c, "nodes", func(n *corev1.Node) *corev1.Node { return lie.Node(n, n) })
			forge(c, "pods", lie.Pod)
			for _, path := range []string{"", "Node/n1", "Deployment/shop/web", "Pod/shop/debug"} {
				if code, page := c.get(path); code != http.StatusOK || strings.Contains(page, "<script>") {
					c.t.Errorf("%s: GET %q: status %d, want 200 without scripts:\n%s", lie.Name, path, code, page)
				}
			}
		})
	}
}
