// Command runner runs the test targets of the Makefile. It shows their progress, ends with one line of totals, and
// removes whatever the tests leave behind, also after Ctrl-C.
//
// usage: runner TITLE COMMAND…
//
// The commands are shell commands, and run one after the other, also after a failure. Their events of `go test -json`
// become the progress; all other output is printed unchanged. The exit code is 0, 1 after a failure, or 130 after a signal.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
)

// A result says how a run has ended.
type result struct {
	word string
	code int
}

var (
	passed      = result{"passed", 0}
	failed      = result{"FAILED", 1}
	interrupted = result{"interrupted", 130}
)

func main() {
	if len(os.Args) < 3 {
		fmt.Fprintln(os.Stderr, "usage: runner TITLE COMMAND…")
		os.Exit(2)
	}
	// Further signals are ignored, so that a second Ctrl-C does not cut the cleanup short. SIGPIPE means that the reader
	// of the output has gone, as `tee` does after Ctrl-C.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGQUIT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	code := run(ctx, os.Stdout, os.Args[1], os.Args[2:])
	stop()
	os.Exit(code)
}

func run(ctx context.Context, out io.Writer, title string, commands []string) int {
	p := newProgress(out)
	r, err := runInScratch(ctx, p, commands)
	if r == passed && p.selectedNoTest() {
		err = errors.Join(err, errors.New("no test has run; check the name in RUN"))
	}
	if err != nil {
		p.println("runner: " + err.Error())
	}
	if err != nil && r == passed {
		r = failed
	}
	p.printTotals(title, r)
	return r.code
}

func runInScratch(ctx context.Context, p *progress, commands []string) (r result, err error) {
	if err := adoptOrphans(); err != nil {
		return failed, err
	}
	dir, err := acquireScratch(ctx, os.TempDir())
	if err != nil {
		return failed, err
	}
	defer func() { err = errors.Join(err, dir.release(context.WithoutCancel(ctx))) }()
	r = passed
	for _, command := range commands {
		succeeded, err := runCommand(ctx, p, command, "TMPDIR="+dir.path)
		switch {
		case ctx.Err() != nil:
			p.println("stopping the tests and cleaning up")
			return interrupted, err
		case err != nil:
			return failed, err
		case !succeeded:
			r = failed
		}
	}
	return r, nil
}
