package main

import (
	"fmt"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/paired"
)

// samples holds the durations of repeated measurements.
type samples []time.Duration

// at returns the smallest duration that is not exceeded by the given percentage of the
// samples.
func (s samples) at(percentile int) time.Duration {
	if len(s) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(s))
	i := (len(sorted)*percentile + 99) / 100
	return sorted[max(i, 1)-1]
}

func (s samples) p50() string { return millis(s.at(50)) }
func (s samples) p99() string { return millis(s.at(99)) }
func (s samples) max() string { return millis(s.at(100)) }

// millis formats a duration in ms with the significant digits.
func millis(d time.Duration) string {
	ms := float64(d) / float64(time.Millisecond)
	switch {
	case ms < 10:
		return fmt.Sprintf("%.2f ms", ms)
	case ms < 100:
		return fmt.Sprintf("%.1f ms", ms)
	}
	return fmt.Sprintf("%.0f ms", ms)
}

// perSecond formats a rate.
func perSecond(r float64) string {
	if r < 100 {
		return fmt.Sprintf("%.1f/s", r)
	}
	return fmt.Sprintf("%.0f/s", r)
}

// mebi formats an amount of memory.
func mebi(bytes int64) string { return fmt.Sprintf("%.1f MiB", float64(bytes)/(1<<20)) }

// percent formats a share of one.
func percent(share float64) string { return fmt.Sprintf("%.2f %%", 100*share) }

func median(s []float64) float64 {
	s = slices.Sorted(slices.Values(s))
	return (s[(len(s)-1)/2] + s[len(s)/2]) / 2
}

// inTurn measures each of n cases once per round, and returns the results by case.
func inTurn(rounds, n int, measure func(i int) (float64, error)) ([][]float64, error) {
	results := make([][]float64, n)
	for round := range rounds {
		for _, i := range paired.Order(round, n) {
			r, err := measure(i)
			if err != nil {
				return nil, err
			}
			results[i] = append(results[i], r)
		}
	}
	return results, nil
}
