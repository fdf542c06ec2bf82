package daemon

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// TestWatch checks the seconds at which the watchdog is fed if the second check blocks for 4.5 s.
func TestWatch(t *testing.T) {
	for name, tt := range map[string]struct {
		disk bool
		want []float64
	}{
		"a hanging daemon": {false, []float64{10, 24.5, 34.5}},
		"a slow disk":      {true, []float64{10, 21, 22, 23, 24, 24.5, 34.5}},
	} {
		faketime.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 40*time.Second)
			defer cancel()
			begin, checks := time.Now(), 0
			var fed []float64
			watch(ctx, 10*time.Second, func(context.Context) {
				checks++
				if checks == 2 {
					time.Sleep(4500 * time.Millisecond)
				}
			}, func() bool { return tt.disk }, func() { fed = append(fed, time.Since(begin).Seconds()) })
			if !slices.Equal(fed, tt.want) {
				t.Errorf("%s: fed at %v, want %v", name, fed, tt.want)
			}
		})
	}
}

func TestWaitsForDisk(t *testing.T) {
	tasks := t.TempDir()
	for _, tt := range []struct {
		thread, stat string
		want         bool
	}{{"1", "", false}, {"2", "2 (a) D b) S 1 2", false}, {"3", "3 (noded) R 1 2", false}, {"4", "4 (noded) D 1 2", true}} {
		if err := os.Mkdir(filepath.Join(tasks, tt.thread), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(tasks, tt.thread, "stat"), []byte(tt.stat), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := waitsForDisk(tasks); got != tt.want {
			t.Errorf("with the thread %q: %v, want %v", tt.stat, got, tt.want)
		}
	}
}
