package apparmor

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The tests in e2e/vm run the profile on a kernel.
func TestPrepare(t *testing.T) {
	dir := t.TempDir()
	h := &Host{parser: filepath.Join(dir, "parser"), profiles: filepath.Join(dir, "profiles")}
	write := func(name, text string) {
		if err := os.WriteFile(name, []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	write(h.parser, "#!/bin/sh\ncat >>\"$0.input\"\n")
	for i, step := range []struct {
		kernel, name, problem string
		loads                 int
	}{
		{"mine (x) (enforce)\n", "mine (x)", "", 0},
		{"mine (x) (enforce)\n", "mine", "not loaded", 0},
		{Default + " (enforce)\n", Default, "", 1}, // it may be that of another version
		{Default + " (enforce)\n", Default, "", 1},
		{"", Default, "", 2},
	} {
		write(h.profiles, step.kernel)
		err := h.Prepare(t.Context(), step.name)
		if (err == nil) != (step.problem == "") || err != nil && !strings.Contains(err.Error(), step.problem) {
			t.Errorf("step %d: %v, want %q", i, err, step.problem)
		}
		input, _ := os.ReadFile(h.parser + ".input") // missing before the first load
		if n := strings.Count(string(input), profile); n != step.loads {
			t.Errorf("step %d: loaded %d times, want %d", i, n, step.loads)
		}
	}
	write(h.parser, "#!/bin/sh\necho syntax error; exit 1\n")
	if err := h.Prepare(t.Context(), Default); err == nil || !strings.Contains(err.Error(), "syntax error") {
		t.Errorf("a parser that fails: %v", err)
	}
}
