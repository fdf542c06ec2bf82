package sandbox

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/wherry-project/wherry/internal/testkit"
)

func shell(t *testing.T, c Command, script string) (string, error) {
	t.Helper()
	testkit.NeedsRoot(t)
	var out strings.Builder
	c.Program = "bash"
	c.Args = []string{"-c", script}
	c.Stdout = &out
	err := Run(t.Context(), c)
	return strings.TrimSpace(out.String()), err
}

func TestIsolation(t *testing.T) {
	t.Setenv("SECRET", "x")
	for _, c := range []struct{ name, script, want string }{
		{"no other process, and no variable", "echo $$ $SECRET", "1"},
		{
			"no data of the machine",
			"ls -d /proc /sys /run /root /home /var/lib/dpkg /etc/shadow /dev/loop-control 2>/dev/null; ls /tmp", "",
		},
		{"the programs are read-only", "test -w /usr || echo read-only", "read-only"},
		{"few capabilities", "chroot / true 2>/dev/null || mknod /tmp/d b 7 0 || echo refused", "refused"},
		{"the given files", "cat /given", "text"},
	} {
		got, err := shell(t, Command{Files: map[string]string{"/given": "text"}}, "PATH+=:/usr/sbin; "+c.script)
		if got != c.want || err != nil {
			t.Errorf("%s: %s: got %q, %v; want %q", c.name, c.script, got, err, c.want)
		}
	}
}

func TestLimits(t *testing.T) {
	limited := make(chan struct{})
	c := Command{
		Memory: 64 << 20,
		Background: func(int) error {
			close(limited)
			return nil
		},
		Gate: func(context.Context) error {
			<-limited
			return nil
		},
	}
	const want = "65536\n0\nbest-effort: prio 7"
	got, err := shell(t, c, "cat /gate; ulimit -d; (($(nice) >= 10)); echo $?; ionice")
	if got != want || err != nil {
		t.Errorf("memory, nice and ionice: got %q, %v; want %q", got, err, want)
	}
}

func TestFailedInputIsNoEnd(t *testing.T) {
	broken := errors.New("broken")
	for _, c := range []struct {
		name, script string
		command      Command
	}{
		{"standard input", "cat", Command{Stdin: iotest.ErrReader(broken)}},
		{"the gate", "cat /gate", Command{Gate: func(context.Context) error { return broken }}},
	} {
		if got, err := shell(t, c.command, c.script+"; echo complete"); got != "" || !errors.Is(err, broken) {
			t.Errorf("%s: got %q, %v; want no output and the error %v", c.name, got, err, broken)
		}
	}
}

func TestExitError(t *testing.T) {
	_, err := shell(t, Command{Filter: strings.ToUpper}, "echo why >&2; exit 3")
	want := &ExitError{Program: "bash", Code: 3, Stderr: "WHY\n"}
	if got, _ := errors.AsType[*ExitError](err); got == nil || *got != *want {
		t.Errorf("got %#v, want %#v", err, want)
	}
}

func TestExcerpt(t *testing.T) {
	for _, c := range []struct {
		name   string
		writes []string
		want   string
	}{
		{"a line in parts", []string{"a", "b\nc"}, "ab\nc"},
		{"invalid UTF-8", []string{"a\xff\n"}, "a?\n"},
		{
			"a long text",
			[]string{strings.Repeat("a\n", 300), strings.Repeat("b\n", 300)},
			strings.Repeat("a\n", 200) + " ... " + strings.Repeat("b\n", 200),
		},
		{
			"an endless line", []string{strings.Repeat("a", maxLine)},
			strings.Repeat("a", 400) + " ... " + strings.Repeat("a", 400),
		},
	} {
		var e excerpt
		for _, text := range c.writes {
			fmt.Fprint(&e, text)
		}
		if got := e.String(); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
