package kubeapi

import (
	"net/http"

	"github.com/wherry-project/wherry/internal/routing"
)

// routes streams the configuration of ingressd. The stream contains private keys, so the client is authenticated and authorized
// again for each line.
func (c *call) routes() error {
	if c.r.Method != http.MethodGet {
		return errMethod()
	}
	return c.server.cfg.Routes(c.r.Context(), func(line []byte) (err error) {
		if c.user, err = c.server.cfg.User(c.r); err != nil {
			return err
		}
		if err := c.mayPath(routing.FeedPath); err != nil {
			return err
		}
		c.w.Header().Set("Content-Type", "application/jsonl")
		return c.send(func() error {
			if _, err := c.w.Write(line); err != nil {
				return err
			}
			return http.NewResponseController(c.w).Flush()
		})
	})
}
