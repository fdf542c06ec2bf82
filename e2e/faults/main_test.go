// Package faults has the end-to-end tests that kill daemons or cut off hosts of one common cluster. They run one after the
// other, and each calls harness.Breaks, which repairs the cluster afterwards. `make test-all` runs them.
package faults

import (
	"os"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
)

func TestMain(m *testing.M) {
	os.Exit(harness.Main(m))
}
