// Package shared has the end-to-end tests that use one common cluster and break nothing. `make test` runs them. The name of a
// file begins with its subject.
package shared

import (
	"os"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
)

func TestMain(m *testing.M) {
	os.Exit(harness.Main(m))
}
