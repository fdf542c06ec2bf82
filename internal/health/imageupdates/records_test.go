package imageupdates

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// While the updater waits for a tenant's slow pull, the tenant keeps replacing a Deployment and checking its images.
func TestResultsOfDeletedWorkloadsDoNotPileUp(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		namespace := &corev1.Namespace{}
		namespace.Name = "a"
		c.put(namespace)
		c.push("slow:1=2")
		c.complete(automatic("a/slow", strings.TrimPrefix(pinned("slow:1"), "r.test/"), "digest"))
		c.pass(time.Minute)
		for round := range 10 {
			d := automatic("a/web", "x:1", "digest")
			d.UID = types.UID(fmt.Sprint(round))
			c.put(d)
			discard := func(*wherryv1.CheckImagesResponse) error { return nil }
			if err := c.checker.Check(c.Context(), "a", Rights{everything, everything}, discard); err != nil {
				c.Fatal(err)
			}
			c.pass(10 * time.Second)
		}
		if count := c.snapshot().Count(results, ""); count != 2 {
			c.Errorf("two workloads have %d stored results, want 2", count)
		}
	})
}
