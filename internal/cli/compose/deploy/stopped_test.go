package deploy

import (
	"context"
	"encoding/json"
	"io"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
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

func TestReplicasAreOrderedByAddress(t *testing.T) {
	addresses := []string{"", "10.0.0.10", "10.0.0.9"}
	pod := func(address string) *corev1.Pod { return &corev1.Pod{Status: corev1.PodStatus{PodIP: address}} }
	slices.SortFunc(addresses, func(a, b string) int { return byAddress(pod(a), pod(b)) })
	if want := []string{"10.0.0.9", "10.0.0.10", ""}; !slices.Equal(addresses, want) {
		t.Errorf("got %q, want %q", addresses, want)
	}
}

func TestExecAfterACrashSaysWhatToDo(t *testing.T) {
	w := newFixture(t)
	w.up(database("data:/data"), UpOptions{})
	w.exits["db"] = 3
	w.passTime(json.NewEncoder(io.Discard))
	w.takeLog()
	_, err := w.project().Running(t.Context(), "db", 1)
	w.refused(err, "try again after its restart", "`wherry compose -p shop logs db`")
}
