package controllers

import (
	"testing"

	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

// A hash with an empty key would let a user test guesses of a Secret's contents.
func TestEmptyClusterKeyIsAnError(t *testing.T) {
	for _, key := range []string{"", "secret"} {
		cfg := Config{Lineage: func(*store.Snapshot) (points.Lineage, error) { return points.Lineage{Key: []byte(key)}, nil }}
		got, err := cfg.clusterKey(nil)
		if string(got) != key || (err != nil) != (key == "") {
			t.Errorf("the lineage has the key %q: got %q and the error %v", key, got, err)
		}
	}
}
