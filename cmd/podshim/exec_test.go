package main

import (
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/runtime/shim"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestStartingExecsAreLimited(t *testing.T) { faketime.Test(t, testStartingExecs) }

func testStartingExecs(t *testing.T) {
	began := time.Now()
	s := &server{startingExecs: make(chan struct{}, maxStartingExecs)}
	expect := func(abandoned chan struct{}, want string) {
		t.Helper()
		_, err := s.startExec(&shim.Request{Container: "missing", Exec: &shim.Exec{}}, abandoned)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error about %q", err, want)
		}
	}
	for range maxStartingExecs {
		expect(nil, "missing")
		s.startingExecs <- struct{}{} // a start that hangs
	}
	abandoned := make(chan struct{})
	close(abandoned)
	expect(abandoned, "earlier execs")
	go func() { <-s.startingExecs }()
	expect(nil, "missing")
	if waited := time.Since(began); waited > 0 {
		t.Errorf("the execs have waited for %v", waited)
	}
}
