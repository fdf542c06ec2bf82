package deploy

import (
	"context"
	"testing"
)

func TestRemoveStopped(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up("services: {db: {image: app, restart: always}, web: {image: app, restart: always}}", UpOptions{})
	w.must(w.project().RemoveStopped(t.Context(), nil, true))
	w.must(w.project().Stop(t.Context(), []string{"web"}, nil))
	w.takeLog()
	w.must(w.project().RemoveStopped(t.Context(), []string{"db"}, true))
	w.refused(w.project().RemoveStopped(t.Context(), nil, false), "add --force to remove web")
	w.Ask = func(context.Context, string) (string, error) { return "n", nil }
	w.refused(w.project().RemoveStopped(t.Context(), nil, false), "not yes")
	w.has("deployments", "db", "web")
	w.must(w.project().RemoveStopped(t.Context(), nil, true))
	w.has("deployments", "db")
}
