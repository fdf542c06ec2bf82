//go:build cgo && seccomp

package libct

import (
	"os"
	"strings"
	"testing"
)

func TestUserDatabaseIsBounded(t *testing.T) {
	root := t.TempDir()
	if err := os.WriteFile(root+"/passwd", []byte(strings.Repeat("a\n", 500_000)), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := readIn(root, "passwd"); err == nil || !strings.Contains(err.Error(), "more than") {
		t.Errorf("500,000 lines give %v, want an error about their number", err)
	}
	if _, err := readIn("/", "proc/version"); err == nil || !strings.Contains(err.Error(), "not a regular file") {
		t.Errorf("a file of the kernel gives %v, want a refusal", err)
	}
}
