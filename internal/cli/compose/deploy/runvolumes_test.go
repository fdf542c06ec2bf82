package deploy

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestRunVolumeNeedsConsentAndIsNotRemembered(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	const file = "services: {a: {image: app, volumes: ['data:/data']}}\nvolumes: {data: {}}"
	w.up(file, UpOptions{})
	read := func() record {
		s, err := w.project().store.read(t.Context())
		w.must(err)
		return s.record
	}
	before := read()
	o := RunOptions{Service: "a", Volumes: []string{t.TempDir() + ":/data", w.dir + "/out:/out"}}
	o.Origin = before.Last
	o.Yes = true
	pl, _, err := w.project().planRun(t.Context(), w.load(file), o)
	w.must(err)
	w.must(pl.rollout.carryOut(t.Context()))
	if diff := cmp.Diff(before, read()); diff != "" {
		t.Errorf("the record (-before +after):\n%s", diff)
	}

	o.Yes = false
	w.decline()
	_, _, err = w.project().planRun(t.Context(), w.load(file), o)
	if err == nil || !strings.Contains(err.Error(), "the answer was not yes") {
		t.Errorf("a declined path: got %v", err)
	}
}
