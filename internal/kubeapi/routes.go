package kubeapi

import (
	"context"
	"net/http"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routing"
)

// routeHandler serves routing.FeedPath.
type routeHandler struct {
	feed         func(ctx context.Context, send func(line []byte) error) error // may be nil
	authenticate func(r *http.Request) (api.User, error)
	access       *access
}

// serve streams the configuration of ingressd. The stream contains private keys, so the client is authenticated and authorized
// again for each line.
func (h *routeHandler) serve(c *call) error {
	if c.r.Method != http.MethodGet {
		return errMethod()
	}
	return h.feed(c.r.Context(), func(line []byte) (err error) {
		if c.user, err = h.authenticate(c.r); err != nil {
			return err
		}
		if err := h.access.mayPath(c, routing.FeedPath); err != nil {
			return err
		}
		c.reply.w.Header().Set("Content-Type", "application/jsonl")
		return c.reply.send(func() error {
			if _, err := c.reply.w.Write(line); err != nil {
				return err
			}
			return http.NewResponseController(c.reply.w).Flush()
		})
	})
}
