package sandbox

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/wherry-project/wherry/internal/testkit"
)

func shell(t *testing.T, c Command, script string) (string, error) {
	t.Helper()
	testkit.NeedsRoot(t)
	var out strings.Builder
	c.Program, c.Args, c.Stdout = "bash", []string{"-c", script}, &out
	err := Run(t.Context(), c)
	return strings.TrimSpace(out.String()), err
}

func TestIsolation(t *testing.T) {
	t.Setenv("SECRET", "x")
	for script, want := range map[string]string{
		"echo $$ $SECRET": "1",
		"ls -d /proc /sys /run /root /home /var/lib/dpkg /etc/shadow /dev/loop-control 2>/dev/null; ls /tmp": "",
		"test -w /usr || echo read-only":                                  "read-only",
		"chroot / true 2>/dev/null || mknod /tmp/d b 7 0 || echo refused": "refused",
		"cat /given": "text",
	} {
		if got, err := shell(t, Command{Files: map[string]string{"/given": "text"}}, "PATH+=:/usr/sbin; "+script); got != want ||
			err != nil {
			t.Errorf("%s: %q, %v; want %q", script, got, err, want)
		}
	}
}

func TestLimits(t *testing.T) {
	limited := make(chan struct{})
	c := Command{Memory: 64 << 20,
		Background: func(int) error { close(limited); return nil }, Gate: func(context.Context) error { <-limited; return nil }}
	if got, err := shell(t, c, "cat /gate; ulimit -d; (($(nice) >= 10)); echo $?; ionice"); got != "65536\n0\nbest-effort: prio 7" ||
		err != nil {
		t.Errorf("%q, %v", got, err)
	}
}

func TestFailedInputIsNoEnd(t *testing.T) {
	broken := errors.New("broken")
	for script, c := range map[string]Command{
		"cat": {Stdin: iotest.ErrReader(broken)}, "cat /gate": {Gate: func(context.Context) error { return broken }},
	} {
		if got, err := shell(t, c, script+"; echo complete"); got != "" || !errors.Is(err, broken) {
			t.Errorf("%s: %q, %v", script, got, err)
		}
	}
}
