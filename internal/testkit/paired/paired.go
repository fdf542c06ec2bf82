// Package paired compares two systems on a machine whose speed drifts. The systems take turns in short rounds, and each round gives
// one ratio, so the drift cancels out.
package paired

import (
	"fmt"
	"math"
	"slices"
)

const (
	// MinRounds is the smallest number of rounds that gives a confidence interval.
	MinRounds = 6
	// Precision is the relative distance from its middle within which a precise interval lies.
	Precision = 0.05
	// tail is the probability outside each end of an interval.
	tail = 0.025
)

// Order returns the indexes of n systems for a round. Every second round is reversed, so that no system gains from its position.
func Order(round, n int) []int {
	order := make([]int, n)
	for i := range order {
		order[i] = i
	}
	if round%2 == 1 {
		slices.Reverse(order)
	}
	return order
}

// Ratio is an estimate with its 95 % confidence interval.
type Ratio struct{ Middle, Low, High float64 }

// Divide estimates a ÷ b. Both have one positive value for each round, of which there is at least one. With fewer than MinRounds,
// the interval reaches from 0 to infinity.
//
// The middle is the Hodges–Lehmann estimate of the ratios' logarithms, and the interval is that of Wilcoxon's signed-rank test.
// Unlike a mean, they hardly move if other work disturbs a few rounds.
func Divide(a, b []float64) Ratio {
	var means []float64
	for i := range a {
		for j := range i + 1 {
			means = append(means, math.Sqrt(a[i]/b[i]*a[j]/b[j]))
		}
	}
	slices.Sort(means)
	n := len(means)
	r := Ratio{Middle: math.Sqrt(means[(n-1)/2] * means[n/2]), High: math.Inf(1)}
	if outside := criticalRankSum(len(a)); outside >= 0 {
		r.Low = means[outside]
		r.High = means[n-1-outside]
	}
	return r
}

// criticalRankSum returns the largest sum of signed ranks whose cumulative probability is at most tail, or -1.
func criticalRankSum(rounds int) int {
	probability := make([]float64, rounds*(rounds+1)/2+1) // by sum
	probability[0] = 1
	for rank := 1; rank <= rounds; rank++ {
		for sum := len(probability) - 1; sum >= 0; sum-- {
			probability[sum] /= 2
			if sum >= rank {
				probability[sum] += probability[sum-rank] / 2
			}
		}
	}
	sum := 0
	for cumulative := probability[0]; cumulative <= tail; cumulative += probability[sum] {
		sum++
	}
	return sum - 1
}

// HasInterval reports whether there were enough rounds for an interval.
func (r Ratio) HasInterval() bool { return !math.IsInf(r.High, 1) }

// IsPrecise reports whether the interval lies within Precision of its middle.
func (r Ratio) IsPrecise() bool {
	return r.Low >= r.Middle*(1-Precision) && r.High <= r.Middle*(1+Precision)
}

// String returns a text such as "2.10 (2.05–2.16)", which also says if the interval is not precise.
func (r Ratio) String() string {
	switch {
	case !r.HasInterval():
		return fmt.Sprintf("%.2f (too few rounds)", r.Middle)
	case !r.IsPrecise():
		return fmt.Sprintf("%.2f (%.2f–%.2f, noisy)", r.Middle, r.Low, r.High)
	}
	return fmt.Sprintf("%.2f (%.2f–%.2f)", r.Middle, r.Low, r.High)
}
