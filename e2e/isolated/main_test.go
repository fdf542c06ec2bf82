// Package isolated has the end-to-end tests that need a cluster of their own, because they damage it beyond repair or
// configure it differently. They run side by side. `make test-all` runs them.
package isolated

import (
	"os"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
)

func TestMain(m *testing.M) {
	os.Exit(harness.MainWithoutCluster(m))
}
