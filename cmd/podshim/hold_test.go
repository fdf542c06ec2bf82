package main

import (
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/base/filecopy"
)

func TestCopyIsRecognized(t *testing.T) {
	command, err := filecopy.Request{}.Command()
	if line := strings.Join(command, "\x00"); err != nil || !strings.HasPrefix(line, copyCommand) {
		t.Errorf("got the command line %q, %v; want the prefix %q", line, err, copyCommand)
	}
}
