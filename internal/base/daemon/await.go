package daemon

import (
	"context"
	"log/slog"
	"time"

	"github.com/wherry-project/wherry/internal/base/wake"
)

const (
	// awaitPause is the delay between attempts of Await.
	awaitPause = time.Second
	// awaitExtension is the additional start time that Await requests; it is enough for
	// a machine that is busy booting.
	awaitExtension = time.Minute
)

// Await calls try every second until it succeeds, and returns its result; ok is false
// if ctx is cancelled first. In the meantime `systemctl status` shows what Await is
// waiting for and why, and the unit's start does not time out.
func Await[T any](ctx context.Context, n *Notifier, log *slog.Logger, what string, try func() (T, error)) (result T, ok bool) {
	pause := time.NewTicker(awaitPause)
	defer pause.Stop()
	logFailure := func(err error) {
		if err != nil {
			log.Warn("sd_notify failed", "err", err)
		}
	}
	for shown := ""; ; {
		result, err := try()
		if err == nil {
			if shown != "" {
				log.Info("no longer waiting", "for", what)
				logFailure(n.Status("starting"))
			}
			return result, true
		}
		if shown != err.Error() {
			shown = err.Error()
			log.Warn("waiting", "for", what, "err", err)
		}
		logFailure(n.Extend(awaitExtension, "waiting for "+what+": "+shown))
		if !wake.Wait(ctx, nil, pause.C) {
			return result, false
		}
	}
}
