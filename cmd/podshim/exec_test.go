package main

import (
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/runtime/shim"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestStartingExecsAreLimited(t *testing.T) { faketime.Test(t, testStartingExecs) }

func testStartingExecs(t *testing.T) {
	began := time.Now()
	s := &server{startingExecs: make(chan struct{}, maxStartingExecs), detached: make(chan struct{}, 1)}
	expect := func(caller *os.File, want string) {
		t.Helper()
		_, err := s.do(caller, &shim.Request{Op: shim.OpSpawn, Container: "missing", Exec: &shim.Exec{}})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error about %q", err, want)
		}
	}
	present := connection(t, false)
	for range maxStartingExecs {
		expect(present, "missing")
		s.startingExecs <- struct{}{} // a start that hangs
	}
	expect(connection(t, true), "earlier execs")
	go func() { <-s.startingExecs }()
	expect(present, "missing")
	if waited := time.Since(began); waited > 0 {
		t.Errorf("the execs have waited for %v", waited)
	}
}

func TestDetachedProgramsAreLimited(t *testing.T) {
	s := &server{detached: make(chan struct{}, 1)}
	s.detached <- struct{}{}
	if _, err := s.do(nil, &shim.Request{Op: shim.OpSpawn}); err == nil || !strings.Contains(err.Error(), "detached programs") {
		t.Errorf("got %v, want an error about detached programs", err)
	}
	s.discardOutput(connection(t, true))
	if len(s.detached) > 0 {
		t.Error("a program whose output has ended still counts")
	}
}

// connection returns the shim's end of a connection to a caller.
func connection(t *testing.T, hasHungUp bool) *os.File {
	ends, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	own := os.NewFile(uintptr(ends[0]), "shim")
	t.Cleanup(func() {
		own.Close()
		syscall.Close(ends[1])
	})
	if hasHungUp {
		if err := syscall.Shutdown(ends[1], syscall.SHUT_RDWR); err != nil {
			t.Fatal(err)
		}
	}
	return own
}

func TestExecEndsWithItsCallerEvenIfItsProgramIsNeverReaped(t *testing.T) {
	caller := connection(t, true)
	x := &execution{run: &program{}, file: caller, conn: shim.NewConn(caller)}
	killed := false
	x.serve(func() { killed = true })
	if !killed {
		t.Error("the program was not killed")
	}
}
