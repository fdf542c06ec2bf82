package testkit

import (
	"testing"

	"github.com/wherry-project/wherry/internal/base/level"
)

// AddLevel makes this process support one more level until the test ends, like the next version.
// Call it first, and not in a parallel test.
func AddLevel(t testing.TB) {
	level.Newest++
	t.Cleanup(func() { level.Newest-- })
}
