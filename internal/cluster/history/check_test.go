package history

import (
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/volumestate/points"
)

func TestCheckRestore(t *testing.T) {
	saved := backup("data")
	tests := []struct {
		name, point string
		past        event
		refusal     string
		takes       time.Duration
	}{
		{"a backup", points.LastBackup, saved, "", 0},
		{"a deleted claim", "", all(saved, purged("v")), "", 0},
		{"a question", "", saved, "", 0},
		{"no backup", points.LastBackup, all(), "no such restore point", 0},
		{"a bare pod", points.LastBackup, all(saved, inUse(false)), "has no controller", 0},
		{"another restore", points.LastBackup, all(saved, func(b *bed) { b.accepts(requestFor(points.LastBackup)) }), "is running", 0},
		{"the repository is away", points.LastBackup, all(saved, func(b *bed) { b.nodes["n2"].Away = true }), "is on node n2", 0},
		{"a node hangs", "w", func(b *bed) { b.nodes["n2"].Hangs = true }, "deadline exceeded", answerTimeout},
	}
	for _, tt := range tests {
		runWithData(t, tt.name, func(b *bed) {
			b.live(tt.past)
			b.server.Repository = nil
			defer b.wantRevision(b.state().Revision())
			began := time.Now()
			if err := b.server.CheckRestore(b.Context(), b.user, claimTo(tt.point)); tt.refusal == "" {
				b.no(err)
			} else {
				b.wantError(err, tt.refusal)
			}
			if took := time.Since(began); took != tt.takes {
				b.Errorf("the check took %v, want %v", took, tt.takes)
			}
		})
	}
}
