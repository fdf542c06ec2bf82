package runc

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/base/filecopy"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/runtimetest"
)

func awaitAttach(c *runtime.ContainerConfig) {
	c.AwaitAttach = true
	c.Stdin = true
	c.StdinOnce = true
}

func TestAwaitedAttachGetsEveryByte(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	data := strings.Repeat(rand.Text(), 200_000)
	for _, c := range []struct{ name, command, in, out, errOut string }{
		{name: "a program that ends at once", command: "complain early", errOut: "early\n"},
		{name: "no output", command: "exit 0"},
		{name: "more than all buffers", command: "cat", in: data, out: data},
	} {
		id := p.start(awaitAttach, strings.Fields(c.command)...).ID
		time.Sleep(200 * time.Millisecond) // the client is late, and then slow
		var out, errOut strings.Builder
		slow := bytestream.Writer(func(b []byte) error {
			time.Sleep(time.Millisecond)
			_, err := out.Write(b)
			return err
		})
		err := p.r.Attach(t.Context(), "p", id, runtime.Streams{Stdin: strings.NewReader(c.in), Stdout: slow, Stderr: &errOut})
		if err != nil || out.String() != c.out || errOut.String() != c.errOut {
			t.Errorf("%s: got %d bytes and %q, %v; want %d bytes and %q", c.name, out.Len(), &errOut, err, len(c.out), c.errOut)
		}
	}
}

func TestAwaitedAttachKeepsNoContainerFromEnding(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	stop := func(id string) error {
		_, err := p.r.StopContainer(ctx, "p", id, 0, 0)
		return err
	}

	gone := errors.New("the client has gone")
	id := p.start(awaitAttach, "count", "10000", "100").ID
	err := p.r.Attach(ctx, "p", id, runtime.Streams{Stdout: bytestream.Writer(func([]byte) error { return gone })})
	if !errors.Is(err, gone) {
		t.Fatal(err)
	}
	select {
	case <-p.r.Events():
	case <-ctx.Done():
		t.Fatal("the program still waits for a client that has gone")
	}

	if err := stop(p.start(awaitAttach, "echo", "unread").ID); err != nil {
		t.Errorf("stop without a client: %v", err)
	}

	id = p.start(awaitAttach, "count", "100000", "100").ID
	stuck := sync.OnceValue(func() error {
		time.Sleep(200 * time.Millisecond) // the buffers fill
		return stop(id)
	})
	_ = p.r.Attach(ctx, "p", id, runtime.Streams{Stdout: bytestream.Writer(func([]byte) error { return stuck() })}) // may be cut off
	if err := stuck(); err != nil {
		t.Errorf("stop with a client that does not read: %v", err)
	}
}

func TestExecAsAnotherUserObeysNonRoot(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	id := p.start(nil, "stubborn").ID
	for user, want := range map[string]error{"anna": nil, "root": runtime.ErrInvalid, "00": runtime.ErrInvalid, ":5": runtime.ErrInvalid} {
		// The program never ends, so only a detached exec returns.
		x := runtime.ExecConfig{Args: []string{runtimetest.Path, "stubborn"}, User: user, NonRoot: true, Detach: true}
		if _, err := p.r.Exec(t.Context(), "p", id, x, runtime.Streams{}); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", user, err, want)
		}
	}
}

func TestCopyNeedsNoProgramOfTheImage(t *testing.T) {
	p := newPod(t, runtime.SandboxConfig{})
	command, err := filecopy.Request{Pack: &filecopy.Source{Path: "/etc/passwd"}}.Command()
	if err != nil {
		t.Fatal(err)
	}
	for name, change := range map[string]func(*runtime.ContainerConfig){
		"root":     nil,
		"a user":   func(c *runtime.ContainerConfig) { c.User.Name = "anna" },
		"a tracer": func(c *runtime.ContainerConfig) { c.CapAdd = []string{"SYS_PTRACE"} },
	} {
		var out strings.Builder
		id := p.start(change, "stubborn").ID
		code, err := p.r.Exec(t.Context(), "p", id, runtime.ExecConfig{Args: command}, runtime.Streams{Stdout: &out, Stderr: &out})
		if err != nil || code != 0 || !strings.Contains(out.String(), "anna:") {
			t.Errorf("%s: got %d, %v, %.200q; want the container's users", name, code, err, &out)
		}
	}
}
