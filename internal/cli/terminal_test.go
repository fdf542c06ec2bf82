package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/network/netcheck"
)

func TestNodesCannotControlTerminal(t *testing.T) {
	const evil = "\x1b]52;c;x\a\r\u009b\x9b\u202e"
	var out strings.Builder
	fmt.Fprint(printableWriter{&out}, evil)
	err := printChecks(&out, []nodeCheck{{results: []netcheck.Result{{To: evil + "\nn2\tforged"}}}})
	if got := out.String(); err != nil || strings.ContainsAny(got, "\x1b\a\r\u009b\u202e") || strings.Contains(got, "\x9b") ||
		strings.Count(got, "\n") != 2 {
		t.Errorf("%q, %v", got, err)
	}
}

// TestCommandsPrintNoControlCharacters checks that the output of a command passes through printableWriter.
func TestCommandsPrintNoControlCharacters(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	s, address, kubeconfig := serve(t)
	s.suffix = "\x1b[2J"
	out, _, err := execute(string(imageArchive(t)), "image", "import", "-", "--kubeconfig", kubeconfig, "--grpc-address", address)
	if err != nil || out != "imported web:1\ufffd[2J (ab) on n1\nsent 640Ki\n" {
		t.Errorf("%q, %v", out, err)
	}
}
