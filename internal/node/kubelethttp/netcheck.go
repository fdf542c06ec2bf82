package kubelethttp

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/network/netcheck"
)

const (
	// checkFor limits how long a probe pod stays if its client vanishes.
	checkFor = 10 * time.Minute
	maxPlan  = 8 << 10
)

// serveNetCheck adds the handlers for the two steps of a network check.
func serveNetCheck(cfg Config, handle func(pattern string, h http.HandlerFunc)) {
	step := func(path string, f func(context.Context, http.ResponseWriter, *http.Request) error) {
		handle("POST "+path, func(w http.ResponseWriter, r *http.Request) {
			end := time.Now().Add(checkFor)
			rc := http.NewResponseController(w)
			ctx, cancel := context.WithDeadline(r.Context(), end)
			defer cancel()
			err := errors.Join(rc.SetReadDeadline(end), rc.SetWriteDeadline(end))
			if err == nil {
				err = f(ctx, w, r)
			}
			if err != nil && ctx.Err() == nil {
				refuse(w, err)
			} else if err != nil {
				cfg.Log.Warn("network check failed", "err", err)
			}
		})
	}
	step(netcheck.TargetPath, func(ctx context.Context, w http.ResponseWriter, _ *http.Request) error {
		return cfg.NetCheck().Serve(ctx, func(t netcheck.Target) error {
			answer(w, http.StatusOK, t)
			return http.NewResponseController(w).Flush()
		})
	})
	step(netcheck.RunPath, func(ctx context.Context, w http.ResponseWriter, r *http.Request) error {
		var plan netcheck.Plan
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxPlan)).Decode(&plan); err != nil {
			return apierr.BadRequest("decode the plan of the check: %v", err)
		}
		results, err := cfg.NetCheck().Run(ctx, plan)
		if err == nil {
			answer(w, http.StatusOK, results)
		}
		return err
	})
}
