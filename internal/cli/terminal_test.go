package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/network/netcheck"
)

func TestNodesCannotControlTerminal(t *testing.T) {
	const evil = "\x1b]52;c;x\a\r\u009b\x9b"
	var out strings.Builder
	fmt.Fprint(printableWriter{&out}, evil)
	err := printChecks(&out, []nodeCheck{{results: []netcheck.Result{{To: evil + "\nn2\tforged"}}}})
	if got := out.String(); err != nil || strings.ContainsAny(got, "\x1b\a\r\u009b") || strings.Contains(got, "\x9b") ||
		strings.Count(got, "\n") != 2 {
		t.Errorf("%q, %v", got, err)
	}
}
