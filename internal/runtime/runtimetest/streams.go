package runtimetest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

func output(e *env) {
	e.sandbox("p")
	e.start("p", "out", "echo", "hello", "world")
	e.start("p", "err", "complain", "oh", "no")
	e.start("p", "long", "count", "1", "40000")
	e.exited("out")
	e.exited("err")
	e.exited("long")
	if got := e.log("out", shim.Stdout); got != "hello world\n" {
		e.Errorf("stdout %q", got)
	}
	if got := e.log("err", shim.Stderr); got != "oh no\n" {
		e.Errorf("stderr %q", got)
	}
	if got := e.log("long", shim.Stdout); got != strings.Repeat("0", 40000)+"\n" {
		e.Errorf("a long line came back as %d bytes", len(got))
	}
}

func exec(e *env) {
	e.sandbox("p")
	e.start("p", "c", "stubborn")
	for _, test := range []struct {
		args         []string
		in, out, err string
		code         int
	}{
		{args: []string{"exit", "0"}},
		{args: []string{"exit", "5"}, code: 5},
		{args: []string{"echo", "a", "b"}, out: "a b\n"},
		{args: []string{"complain", "c"}, err: "c\n"},
		{args: []string{"cat"}, in: strings.Repeat("0123456789", 50_000), out: strings.Repeat("0123456789", 50_000)},
		{args: []string{"count", "20000", "10"}, out: counted(20000, 10)},
	} {
		var out, errOut bytes.Buffer
		st := runtime.Streams{Stdout: &out, Stderr: &errOut}
		if test.in != "" {
			st.Stdin = strings.NewReader(test.in)
		}
		code, err := e.rt.Exec(e.ctx, "p", "c", runtime.ExecConfig{Args: append([]string{Path}, test.args...)}, st)
		if err != nil || code != test.code || out.String() != test.out || errOut.String() != test.err {
			e.Errorf("%v: code %d, err %v, %d bytes out (want %d), stderr %q",
				test.args, code, err, out.Len(), len(test.out), errOut.String())
		}
	}
	// An input that never ends does not block Exec.
	never, w := io.Pipe()
	defer w.Close()
	if code, err := e.rt.Exec(e.ctx, "p", "c", runtime.ExecConfig{Args: []string{Path, "exit", "6"}},
		runtime.Streams{Stdin: never}); err != nil || code != 6 {
		e.Errorf("with an endless input: %d, %v", code, err)
	}
	if _, err := e.rt.StopContainer(e.ctx, "p", "c", 0, 0); err != nil {
		e.Fatal(err)
	}
	if _, err := e.rt.Exec(e.ctx, "p", "c", runtime.ExecConfig{Args: []string{Path, "exit", "0"}},
		runtime.Streams{}); !errors.Is(err, runtime.ErrNotRunning) {
		e.Errorf("exec after the end: %v", err)
	}
}

func counted(n, width int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "%0*d\n", width, i)
	}
	return b.String()
}

func execNoSuchProgram(e *env) {
	e.sandbox("p")
	e.start("p", "c", "stubborn")
	_, err := e.rt.Exec(e.ctx, "p", "c", runtime.ExecConfig{Args: []string{"no-such-program"}}, runtime.Streams{})
	var start *runtime.StartError
	if !errors.As(err, &start) || !start.NoCommand || !strings.Contains(start.Message, "no-such-program") {
		e.Errorf("%v", err)
	}
	if c, ok := e.find("p", "c"); !ok || c.State != runtime.Running {
		e.Errorf("a failed exec changed the container: %+v", c)
	}
}

func (e *env) find(sandbox, id string) (runtime.Container, bool) {
	all, err := e.rt.List(e.ctx)
	if err != nil {
		e.Fatal(err)
	}
	for _, s := range all {
		if s.ID == sandbox {
			return s.Container(id)
		}
	}
	return runtime.Container{}, false
}

func execEndsWithContext(e *env) {
	e.sandbox("p")
	e.start("p", "c", "stubborn")
	ctx, cancel := context.WithTimeout(e.ctx, 300*time.Millisecond)
	defer cancel()
	began := time.Now()
	_, err := e.rt.Exec(ctx, "p", "c", runtime.ExecConfig{Args: []string{Path, "stubborn"}}, runtime.Streams{})
	if !errors.Is(err, context.DeadlineExceeded) || time.Since(began) > patience/2 {
		e.Errorf("%v after %v", err, time.Since(began))
	}
}

func attach(e *env) {
	e.sandbox("p")
	cfg := e.config("c", "cat")
	cfg.Stdin = true
	cfg.StdinOnce = true
	if _, err := e.rt.StartContainer(e.ctx, "p", cfg); err != nil {
		e.Fatal(err)
	}
	in, w := io.Pipe()
	out, outW := io.Pipe()
	done := make(chan error, 1)
	ctx, cancel := context.WithCancel(e.ctx)
	defer cancel()
	go func() { done <- e.rt.Attach(ctx, "p", "c", runtime.Streams{Stdin: in, Stdout: outW}) }()
	fmt.Fprintln(w, "ping")
	buf := make([]byte, 5)
	if _, err := io.ReadFull(out, buf); err != nil || string(buf) != "ping\n" {
		e.Fatalf("%q, %v", buf, err)
	}
	cancel()
	select {
	case err := <-done:
		if !errors.Is(err, context.Canceled) {
			e.Errorf("Attach: %v", err)
		}
	case <-time.After(patience):
		e.Fatal("Attach did not return")
	}
	w.Close()
}

func rotateBySize(e *env) {
	if _, err := e.rt.StartSandbox(e.ctx,
		runtime.SandboxConfig{ID: "p", LogDir: e.logs, LogMaxSize: 64 << 10, LogMaxFiles: 100}); err != nil {
		e.Fatal(err)
	}
	e.start("p", "c", "count", "5000", "100")
	e.exited("c")
	files, err := shim.RotatedLogs(filepath.Join(e.logs, "c", "2.log"))
	if err != nil || len(files) < 5 {
		e.Fatalf("rotated files %v, %v", files, err)
	}
	for _, f := range files {
		if info, err := os.Stat(f); err != nil || info.Size() > 64<<10 || info.Size() < 32<<10 {
			e.Errorf("%s: %v, %v", f, info.Size(), err)
		}
	}
	if got := e.log("c", shim.Stdout); got != counted(5000, 100) {
		e.Errorf("%d bytes of %d in the logs", len(got), len(counted(5000, 100)))
	}
	if _, err := e.rt.StartSandbox(e.ctx,
		runtime.SandboxConfig{ID: "q", LogDir: e.logs, LogMaxSize: 64 << 10, LogMaxFiles: 3}); err != nil {
		e.Fatal(err)
	}
	e.start("q", "d", "count", "5000", "100")
	e.exited("d")
	if files, err = shim.RotatedLogs(filepath.Join(e.logs, "d", "2.log")); err != nil || len(files) != 2 {
		e.Errorf("kept %v, %v", files, err)
	}
	if got := e.log("d", shim.Stdout); !strings.HasSuffix(counted(5000, 100), got) {
		e.Error("the kept logs are not the end of the output")
	}
}

func rotateByHand(e *env) {
	e.sandbox("p")
	e.start("p", "c", "wait", "0")
	e.awaitLog("c", "waiting")
	if err := e.rt.RotateLog(e.ctx, "p", "c"); err != nil {
		e.Fatal(err)
	}
	if _, err := e.rt.StopContainer(e.ctx, "p", "c", 0, patience); err != nil {
		e.Fatal(err)
	}
	newest, err := os.ReadFile(filepath.Join(e.logs, "c", "2.log"))
	if err != nil || strings.Contains(string(newest), "waiting") || !strings.Contains(string(newest), "got 15") {
		e.Errorf("%q, %v", newest, err)
	}
	if got := e.log("c", shim.Stdout); got != "waiting\ngot 15\n" {
		e.Errorf("all logs: %q", got)
	}
}

// killSandbox kills a container and the program of an exec. A killed process may end only when its sandbox is removed.
func killSandbox(e *env) {
	e.sandbox("p")
	e.start("p", "c", "stubborn")
	output, stdout := io.Pipe()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		code, err := e.rt.Exec(e.ctx, "p", "c", runtime.ExecConfig{Args: []string{Path, "stubborn"}}, runtime.Streams{Stdout: stdout})
		if code == 0 && err == nil {
			e.Error("the killed exec has succeeded")
		}
		stdout.Close()
	}()
	if _, err := io.ReadFull(output, make([]byte, len("waiting\n"))); err != nil {
		e.Fatal(err)
	}
	if err := errors.Join(e.rt.KillSandbox(e.ctx, "p"), e.rt.KillSandbox(e.ctx, "never"), e.rt.RemoveSandbox(e.ctx, "p")); err != nil {
		e.Fatal(err)
	}
	<-ended
	e.sandbox("p")
	e.start("p", "c", "exit", "3")
}
