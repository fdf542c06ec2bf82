package wake

import (
	"context"
	"testing"
)

func TestEndedContextWins(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	s := New()
	for range 100 { // select chooses among ready cases at random
		s.Send()
		if Sleep(ctx, 0) || Wait(ctx, s, nil) {
			t.Fatal("a loop continues after its context has ended")
		}
	}
}
