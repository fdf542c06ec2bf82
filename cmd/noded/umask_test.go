package main

import (
	"runtime/debug"
	"syscall"
	"testing"

	"github.com/wherry-project/wherry/internal/node/nodeconfig"
)

// TestStrictUmaskIsReplaced starts the daemon as far as its first check. Pods without root could not read /etc/hosts otherwise.
func TestStrictUmaskIsReplaced(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(100))
	old := syscall.Umask(0o077)
	err := run(t.Context(), nodeconfig.Config{LogLevel: "invalid"})
	if got := syscall.Umask(old); err == nil || got != 0o022 {
		t.Errorf("the umask is %#o after the error %v, want 022", got, err)
	}
}
