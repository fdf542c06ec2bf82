package upkeep

import (
	"context"
	"log/slog"
	"time"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// tokenKeyInterval is the interval of the check for expired signing keys.
const tokenKeyInterval = 24 * time.Hour

// TokenKeys calls maintain, which creates the key that signs tokens and removes expired keys: at once, daily,
// and soon after a failure. It runs on the leader until ctx ends.
func TokenKeys(ctx context.Context, log *slog.Logger, maintain func(context.Context) error) error {
	retry := backoff.Backoff{First: 100 * time.Millisecond, Last: 10 * time.Second}
	for {
		wait := tokenKeyInterval
		err := maintain(ctx)
		if err != nil {
			wait = retry.Next()
		} else {
			retry.Reset()
		}
		if !wake.Sleep(ctx, wait) {
			return nil
		}
		if err != nil {
			log.Warn("check token signing keys failed; retrying", "err", err)
		}
	}
}
