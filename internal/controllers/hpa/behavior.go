package hpa

import (
	"math"
	"slices"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds/autoscaling"
)

const (
	// stabilization is the default stabilization window for scaling down.
	stabilization = 5 * time.Minute
	// longest is the longest stabilization window that an autoscaler can have. No policy has a longer
	// period.
	longest = time.Hour
)

// history holds an autoscaler's past decisions, for its stabilization windows and scaling policies.
type history struct {
	// proposals are the numbers of replicas that the metrics called for.
	proposals []entry
	// changes are the numbers of replicas that were added or, if negative, removed.
	changes []entry
}

type entry struct {
	at time.Time
	n  int32
}

// start sets the first proposal to the current replicas, so that a new leader does not remove
// replicas before a window has passed.
func (h *history) start(now time.Time, current int32) {
	if len(h.proposals) == 0 {
		h.propose(now, current)
	}
}

func (h *history) propose(now time.Time, n int32) { h.proposals = add(h.proposals, entry{now, n}) }

func (h *history) changed(now time.Time, by int32) { h.changes = add(h.changes, entry{now, by}) }

// add adds an entry, and drops expired entries.
func add(all []entry, e entry) []entry {
	all = slices.DeleteFunc(all, func(old entry) bool { return e.at.Sub(old.at) > longest })
	return append(all, e)
}

// within returns the entries that are less than a number of seconds old.
func within(all []entry, now time.Time, seconds int32) []entry {
	from := now.Add(-time.Duration(seconds) * time.Second)
	i := slices.IndexFunc(all, func(e entry) bool { return e.at.After(from) })
	if i < 0 {
		return nil
	}
	return all[i:]
}

// behaviorOf returns the behavior of an autoscaler with all defaults.
func behaviorOf(h *autoscalingv2.HorizontalPodAutoscaler) *autoscalingv2.HorizontalPodAutoscalerBehavior {
	b := h.Spec.Behavior.DeepCopy()
	if b == nil {
		b = &autoscalingv2.HorizontalPodAutoscalerBehavior{}
	}
	autoscaling.DefaultBehavior(b)
	api.SetDefault(&b.ScaleDown.StabilizationWindowSeconds, int32(stabilization.Seconds()))
	return b
}

// limit clamps want by the stabilization windows, the scaling policies, minReplicas and maxReplicas.
func (p *planner) limit(want int32) int32 {
	b := behaviorOf(p.hpa)
	n := p.stabilize(want, b)
	switch {
	case n == want:
		p.condition(autoscalingv2.AbleToScale, true, "ReadyForNewScale", "recommended size matches current size")
	case want >= p.current:
		p.condition(autoscalingv2.AbleToScale, true, "ScaleUpStabilized",
			"recent recommendations were lower than current one, applying the lowest recent recommendation")
	default:
		p.condition(autoscalingv2.AbleToScale, true, "ScaleDownStabilized",
			"recent recommendations were higher than current one, applying the highest recent recommendation")
	}
	most := p.hpa.Spec.MaxReplicas
	mostReason := "TooManyReplicas"
	mostMessage := "the desired replica count is more than the maximum replica count"
	if n := max(p.current, p.policyLimit(b.ScaleUp, 1)); n < most {
		most = n
		mostReason = "ScaleUpLimit"
		mostMessage = "the desired replica count is increasing faster than the maximum scale rate"
	}
	least := ptr.Deref(p.hpa.Spec.MinReplicas, 1)
	leastReason := "TooFewReplicas"
	leastMessage := "the desired replica count is less than the minimum replica count"
	if n := min(p.current, p.policyLimit(b.ScaleDown, -1)); n > least {
		least = n
		leastReason = "ScaleDownLimit"
		leastMessage = "the desired replica count is decreasing faster than the maximum scale rate"
	}
	switch {
	case n > most:
		p.condition(autoscalingv2.ScalingLimited, true, mostReason, mostMessage)
		return most
	case n < least:
		p.condition(autoscalingv2.ScalingLimited, true, leastReason, leastMessage)
		return least
	}
	p.condition(autoscalingv2.ScalingLimited, false, "DesiredWithinRange", "the desired count is within the acceptable range")
	return n
}

// stabilize clamps the current replicas between the lowest proposal in the scale-up window and the
// highest proposal in the scale-down window.
func (p *planner) stabilize(want int32, b *autoscalingv2.HorizontalPodAutoscalerBehavior) int32 {
	least := want
	most := want
	for _, e := range within(p.history.proposals, p.now, *b.ScaleUp.StabilizationWindowSeconds) {
		least = min(least, e.n)
	}
	for _, e := range within(p.history.proposals, p.now, *b.ScaleDown.StabilizationWindowSeconds) {
		most = max(most, e.n)
	}
	return min(max(p.current, least), most)
}

// policyLimit returns the furthest replica count that the policies allow in a direction: up (1) or
// down (-1).
func (p *planner) policyLimit(r *autoscalingv2.HPAScalingRules, direction int64) int32 {
	if *r.SelectPolicy == autoscalingv2.DisabledPolicySelect {
		return p.current
	}
	var all []int64
	for _, policy := range r.Policies {
		began := int64(p.current)
		for _, e := range within(p.history.changes, p.now, policy.PeriodSeconds) {
			began -= int64(e.n)
		}
		by := int64(policy.Value)
		if policy.Type == autoscalingv2.PercentScalingPolicy {
			by = (max(began, 1)*by + 99) / 100 // at least 1, or a small target could never change
		}
		all = append(all, began+direction*by)
	}
	out := slices.Min(all)
	if (direction > 0) == (*r.SelectPolicy == autoscalingv2.MaxChangePolicySelect) {
		out = slices.Max(all)
	}
	return int32(min(max(out, 0), math.MaxInt32))
}
