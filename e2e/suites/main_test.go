// Package suites has the end-to-end tests that take long, need a quiet machine, or need other people's programs.
// scripts/suite.sh selects them by name and provides their inputs; `make suite` lists the suites.
package suites

import (
	"os"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
)

func TestMain(m *testing.M) {
	os.Exit(harness.Main(m))
}

// input returns the value of an environment variable that a suite sets.
func input(t testing.TB, variable, suite string) string {
	t.Helper()
	value := os.Getenv(variable)
	if value == "" {
		t.Fatalf("$%s is not set; run this test with `make suite NAME=%s`", variable, suite)
	}
	return value
}
