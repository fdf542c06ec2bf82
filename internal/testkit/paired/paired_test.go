package paired

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

// The values are those of the published tables of Wilcoxon's signed-rank test, two-sided at 0.05.
func TestCriticalRankSum(t *testing.T) {
	for rounds, want := range map[int]int{1: -1, MinRounds - 1: -1, MinRounds: 0, 10: 8, 20: 52, 30: 137, 50: 434} {
		if got := criticalRankSum(rounds); got != want {
			t.Errorf("criticalRankSum(%d) = %d, want %d", rounds, got, want)
		}
	}
}

func TestText(t *testing.T) {
	for _, c := range []struct {
		name   string
		ratios []float64
		want   string
	}{
		{"few rounds", []float64{1, 4}, "2.00 (too few rounds)"},
		{"precise", []float64{1.95, 2, 2, 2, 2, 2.05}, "2.00 (1.95–2.05)"},
		{"noisy below", []float64{1.8, 2, 2, 2, 2, 2}, "2.00 (1.80–2.00, noisy)"},
		{"noisy above", []float64{2, 2, 2, 2, 2, 2.2}, "2.00 (2.00–2.20, noisy)"},
		{"a disturbed round", append(slices.Repeat([]float64{2}, 11), 50), "2.00 (2.00–2.00)"},
	} {
		if got := Divide(c.ratios, slices.Repeat([]float64{1}, len(c.ratios))).String(); got != c.want {
			t.Errorf("%s: %v gives %q, want %q", c.name, c.ratios, got, c.want)
		}
	}
}

// The simulated machine loses more than half of its speed during a run, and each measurement has 4 % of noise.
func TestFivePercentShowDespiteDrift(t *testing.T) {
	const runs, rounds = 1000, 30
	costs := []float64{1.05, 1}
	random := rand.New(rand.NewPCG(1, 2))
	var covered, detected int
	for range runs {
		var times [2][]float64
		slowness := 1.0
		for round := range rounds {
			for _, i := range Order(round, len(costs)) {
				slowness *= 1.015
				times[i] = append(times[i], costs[i]*slowness*math.Exp(0.04*random.NormFloat64()))
			}
		}
		r := Divide(times[0], times[1])
		if r.Low <= costs[0] && costs[0] <= r.High {
			covered++
		}
		if r.Low > 1 {
			detected++
		}
	}
	if covered < 930 || detected < 950 {
		t.Errorf("of %d intervals, %d contain the true ratio and %d exclude 1, want at least 930 and 950", runs, covered, detected)
	}
}
