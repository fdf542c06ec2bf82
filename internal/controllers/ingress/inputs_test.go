package ingress

import (
	"testing"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/store"
)

// TestChangeDuringCompilation checks that a Secret is not missed if it changes while the first compilation that reads it is running.
func TestChangeDuringCompilation(t *testing.T) {
	var in inputs
	key := api.Key{Resource: "secrets", Namespace: "shop", Name: "tls"}
	affected := func(revision uint64) bool {
		return in.affected(store.Event{Revision: revision, New: &api.Record{Key: key}}, &store.Snapshot{})
	}
	if affected(11) {
		t.Error("a Secret that nothing has read causes a compilation")
	}
	if !in.follow(view.Reads{key: true}, 10) {
		t.Error("the change is lost")
	}
	if in.follow(view.Reads{key: true}, 10) {
		t.Error("ignored changes cause compilations although the reads are the same")
	}
	if !affected(12) {
		t.Error("a Secret that was read is ignored")
	}
}
