package kubeapi_test

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/kubeapi"
	"github.com/wherry-project/wherry/internal/routing"
)

// TestRoutes checks that the feed has no time limit, and that no line follows the end of the client's credentials or rights.
func TestRoutes(t *testing.T) {
	var unknown, forbidden atomic.Bool
	more := make(chan struct{})
	c := start(t, options{config: func(g *kubeapi.Config) {
		user := g.User
		g.User = func(r *http.Request) (api.User, error) {
			if unknown.Load() {
				return api.User{}, apierr.New(apierr.ErrUnauthorized, "Unauthorized")
			}
			return user(r)
		}
		g.AuthorizePath = func(api.User, string, string) error {
			if forbidden.Load() {
				return apierr.New(apierr.ErrForbidden, "forbidden")
			}
			return nil
		}
		g.Routes = func(ctx context.Context, send func([]byte) error) error {
			if _, limited := ctx.Deadline(); limited {
				t.Error("the feed has a time limit")
			}
			if err := send([]byte("first\n")); err != nil {
				return err
			}
			select {
			case <-more:
			case <-ctx.Done():
			}
			return send([]byte("second\n"))
		}
	}})
	for _, tt := range []struct {
		name, rest string
		ends       *atomic.Bool
	}{{"allowed", "second\n", new(atomic.Bool)}, {"credentials end", "", &unknown}, {"rights end", "", &forbidden}} {
		response, err := c.http(t, c.admin).Get(c.url + routing.FeedPath)
		if err != nil {
			t.Fatal(err)
		}
		body := bufio.NewReader(response.Body)
		if line, err := body.ReadString('\n'); line != "first\n" {
			t.Fatalf("%s: %s, first line %q, %v; want %q", tt.name, response.Status, line, err, "first\n")
		}
		tt.ends.Store(true)
		more <- struct{}{}
		if rest, err := io.ReadAll(body); err != nil || string(rest) != tt.rest {
			t.Errorf("%s: the rest is %q, %v; want %q", tt.name, rest, err, tt.rest)
		}
		tt.ends.Store(false)
	}
	forbidden.Store(true)
	if a := c.do(t, http.MethodGet, routing.FeedPath, ""); a.StatusCode != http.StatusForbidden {
		t.Errorf("without the right: %s %s", a.Status, a.text)
	}
}
