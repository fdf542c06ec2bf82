package backoff

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestNext(t *testing.T) {
	b := Backoff{First: time.Second, Last: 5 * time.Second}
	var got []time.Duration
	for range 5 {
		got = append(got, b.Next())
	}
	b.Reset()
	got = append(got, b.Next(), b.Next())
	want := []time.Duration{1, 2, 4, 5, 5, 1, 2}
	for i := range want {
		want[i] *= time.Second
	}
	if !slices.Equal(got, want) {
		t.Errorf("delays %v, want %v", got, want)
	}
}

func TestWait(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		b := Backoff{First: time.Second, Last: time.Minute}
		start := time.Now()
		for range 3 {
			if err := b.Wait(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if d := time.Since(start); d != 7*time.Second {
			t.Errorf("waited %v, want 1s + 2s + 4s", d)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		start = time.Now()
		if err := b.Wait(ctx); !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != time.Second {
			t.Errorf("after %v: %v, want the context's error after 1s", time.Since(start), err)
		}
	})
}

func TestDelay(t *testing.T) {
	for n, want := range map[int]time.Duration{-1: 3, 0: 3, 1: 6, 2: 12, 3: 20, 1 << 30: 20} {
		if got := Delay(3, 20, n); got != want {
			t.Errorf("after %d delays: %v, want %v", n, got, want)
		}
	}
}
