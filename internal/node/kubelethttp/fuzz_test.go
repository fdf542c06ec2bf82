package kubelethttp

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testkit/cost"
)

// FuzzAnonymous sends requests without valid credentials, and bounds what each may cost.
func FuzzAnonymous(f *testing.F) {
	long := strings.Repeat("a.b/", 8<<10)
	f.Add("GET", "/healthz", "")
	f.Add("GET", "/logs/"+long, long)
	f.Add("POST", "/pods", cost.Token("x", 24000))
	cfg := Config{
		Node:     "n1",
		Reviewer: &reviewer{},
		Healthy:  func() error { return nil },
		Metrics:  http.NotFoundHandler(),
		Probes:   http.NotFoundHandler(),
		Usage:    someUsage{},
		Log:      slog.New(slog.DiscardHandler),
	}
	served := handler(cfg, new(guard).allowed)
	f.Fuzz(func(t *testing.T, method, path, token string) {
		request, err := http.NewRequestWithContext(t.Context(), method, "https://n1"+path, http.NoBody)
		if err != nil {
			return
		}
		request.Header.Set("Authorization", "Bearer wrong"+token)
		response := httptest.NewRecorder()
		cost.Bound(t, func() { served.ServeHTTP(response, request) })
		if response.Code < http.StatusMultipleChoices {
			t.Errorf("%s %.100q: status %d without credentials", method, path, response.Code)
		}
	})
}
