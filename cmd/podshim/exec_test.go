package main

import (
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/runtime/shim"
)

func TestStartingExecsAreLimited(t *testing.T) {
	s := &server{startingExecs: make(chan struct{}, maxStartingExecs)}
	expect := func(want string) {
		t.Helper()
		_, err := s.startExec(&shim.Request{Container: "missing", Exec: &shim.Exec{}}, func() bool { return true })
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error about %q", err, want)
		}
	}
	for range maxStartingExecs {
		expect("missing")
		s.startingExecs <- struct{}{} // a start that hangs
	}
	expect("earlier execs")
}
