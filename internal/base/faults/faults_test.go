package faults

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestWarningsBecomeFaults(t *testing.T) {
	for _, tt := range []struct {
		name            string
		pauses          []time.Duration // seconds after each message
		listed, lasting bool
	}{
		{"once", []time.Duration{1}, true, false},
		{"long ago", []time.Duration{3601}, false, false},
		{"a short outage", slices.Repeat([]time.Duration{1}, 30), true, false},
		{"every second", slices.Repeat([]time.Duration{1}, 61), true, true},
		{"with a back-off", []time.Duration{8, 16, 32, 64, 128, 256}, true, true},
		{"over", []time.Duration{30, 30, 30, 30, 80}, true, false},
		{"unrelated times", []time.Duration{300, 300, 300, 300, 1}, true, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				log, list := Collect(slog.New(slog.DiscardHandler))
				for _, pause := range tt.pauses {
					log.With("pod", "a").Warn("save failed", "err", errors.New("disk\n\x1bfull"))
					log.Info("no fault")
					Unlisted(log).Error("shown elsewhere")
					time.Sleep(pause * time.Second)
				}
				var want []Fault
				if tt.listed {
					want = []Fault{{Summary: "save failed", Detail: "pod=a disk full", Lasting: tt.lasting}}
				}
				if diff := cmp.Diff(want, list.All()); diff != "" {
					t.Errorf("after the pauses %d (-want +got):\n%s", tt.pauses, diff)
				}
			})
		})
	}
}

func TestSetLastsUntilItIsCleared(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var out strings.Builder
		log, list := Collect(slog.New(slog.NewTextHandler(&out, nil)))
		file := filepath.Join(t.TempDir(), File)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- list.Publish(ctx, file, log) }()
		expect := func(when string, want ...Fault) {
			synctest.Wait()
			if got, err := Read(file); err != nil || !slices.Equal(got, want) {
				t.Errorf("%s: %v, %v; want %v", when, got, err, want)
			}
		}
		blocked := Fault{Summary: "blocked", Detail: "why", Lasting: true}
		Set(log, "blocked", errors.New("why"))
		Set(log, "blocked", errors.New("why"))
		expect("at once", blocked)
		for i := range 2 * maxEntries {
			log.Warn("flood", "pod", fmt.Sprint(i))
		}
		time.Sleep(retention + time.Minute)
		expect("later", blocked)
		if lines := strings.Count(out.String(), "blocked"); lines != 1 || len(list.logged) != maxEntries {
			t.Errorf("%d lines and %d entries, want 1 and %d", lines, len(list.logged), maxEntries)
		}
		Set(log, "blocked", nil)
		expect("cleared")
		Set(log, "blocked", errors.New("why"))
		expect("set anew", blocked)
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		expect("after the daemon's end")
	})
}
