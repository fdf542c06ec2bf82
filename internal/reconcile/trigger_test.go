package reconcile_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// TestTrigger checks that keys arrive whether they are added before or after the controller has started.
func TestTrigger(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		seen := make(chan string, 2)
		c := reconcile.Controller{Name: "test", Trigger: &reconcile.Trigger{}}
		c.Reconcile = func(_ context.Context, _ *store.Snapshot, key reconcile.Key) (time.Duration, error) {
			seen <- key.Name
			return 0, nil
		}
		c.Trigger.Add(reconcile.Key{Name: "early"})
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() {
			done <- c.Run(ctx, store.NewLocal(api.NewCodec(kinds.Table(), 0)), slog.New(slog.DiscardHandler))
		}()
		first := <-seen
		c.Trigger.Add(reconcile.Key{Name: "late"})
		if second := <-seen; first != "early" || second != "late" {
			t.Errorf("the keys are %s and %s, want early and late", first, second)
		}
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
