package problems

import (
	"cmp"
	"slices"
	"time"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
)

// MayRead reports whether a user may read an object or, without a name, list a resource.
type MayRead func(api.Key) bool

// Everything is the MayRead of an administrator.
func Everything(api.Key) bool { return true }

// maxConsequences limits the consequences that a problem names.
const maxConsequences = 20

// Problem is a root cause as one user sees it.
type Problem struct {
	*wherryv1.Problem
	Root *Finding
}

// Problems returns the problems that affect a namespace, or any if it is "", the most important first. If the user may not read
// the root cause, the problem is that of the nearest consequence that the user may read.
func (r *Report) Problems(may MayRead, namespace string) (out []Problem) {
	groups := map[*Finding][]*Finding{}
	for _, f := range r.Findings {
		if root := f.Root(); !root.Quiet && (r.NoLeader || (namespace == "" || f.Namespace == namespace) && may(f.Key)) {
			if groups[root] == nil {
				out = append(out, Problem{Root: root})
			}
			groups[root] = append(groups[root], f)
		}
	}
	for i, p := range out {
		group, shown := groups[p.Root], p.Root
		if !may(shown.Key) {
			shown = group[0]
		}
		out[i].Problem = shown.message(may)
		if shown != p.Root && p.Root.detail == nil {
			hidden := p.Root.message(may)
			out[i].Cause += "; the cause is a problem of a " + p.Root.Kind + " that you may not read"
			out[i].Advice, out[i].Remedy = hidden.GetAdvice(), hidden.GetRemedy()
		}
		seen := map[api.Key]bool{shown.Key: true}
		for _, f := range slices.Backward(group) { // what people notice comes first
			if seen[f.Key] || f == shown.detail {
				continue
			}
			seen[f.Key] = true
			if out[i].ConsequenceCount++; len(out[i].Consequences) < maxConsequences {
				out[i].Consequences = append(out[i].Consequences, f.subject())
			}
		}
	}
	rank := func(p Problem) int {
		return slices.Index([]bool{!p.Silenced && p.Root.Critical, !p.Silenced, true}, true)
	}
	slices.SortStableFunc(out, func(a, b Problem) int { return cmp.Or(rank(a)-rank(b), int(b.ConsequenceCount-a.ConsequenceCount)) })
	return out
}

// Explain returns the chains from an object to its root causes.
func (r *Report) Explain(may MayRead, key api.Key) (out []*wherryv1.Chain) {
	if r.NoLeader {
		key = theCluster
	}
	seen := map[*Finding]bool{}
	for _, f := range r.of[key] {
		if seen[f.Root()] {
			continue
		}
		seen[f.Root()] = true
		chain := &wherryv1.Chain{Steps: []*wherryv1.Problem{f.message(may)}}
		for ; f.Parent != nil && may(f.Key) && (f.Parent.detail == nil || f.Resource != pods); f = f.Parent {
			chain.Steps = append(chain.Steps, f.Parent.message(may))
		}
		out = append(out, chain)
	}
	return out
}

func (f *Finding) subject() *wherryv1.Subject {
	return &wherryv1.Subject{Kind: f.Kind, Namespace: f.Namespace, Name: f.Name}
}

// message returns a finding without what the user may not read.
func (f *Finding) message(may MayRead) *wherryv1.Problem {
	root := f.Root()
	p := &wherryv1.Problem{Object: f.subject(), Severity: "warning", Reason: f.Reason, Since: f.Since.UTC().Format(time.RFC3339),
		Cause: f.Cause, Advice: f.Advice, Remedy: f.Remedy, Log: f.Log, Silenced: root.Silenced}
	if root.Quiet {
		p.Severity = ""
	} else if root.Critical {
		p.Severity = "critical"
	}
	switch {
	case !may(f.Key):
		p.Object, p.Reason, p.Cause = &wherryv1.Subject{Kind: f.Kind}, "Forbidden", "you may not read it"
		if f.Key == theCluster {
			p.Cause = cmp.Or(f.brief, p.GetCause())
		}
	case !slices.ContainsFunc(f.sources, func(key api.Key) bool { return !may(key) }):
		return p
	case f.detail != nil && may(f.detail.Key):
		p.Cause = "pod " + f.detail.Name + ": " + f.detail.brief
	default:
		p.Cause = f.brief
	}
	p.Advice, p.Remedy, p.Log = "Ask an administrator to run", "wherry status", nil
	return p
}

// Continue dates the findings whose beginning no object records: they keep the time from the previous report, which may be nil.
// now is the time that was passed to Find.
func (r *Report) Continue(previous *Report, now time.Time) {
	for _, f := range r.Findings {
		for _, old := range cmp.Or(previous, &Report{}).of[f.Key] {
			if f.Since.Equal(now) && old.Reason == f.Reason && old.Since.Before(now) {
				f.Since = old.Since
			}
		}
	}
}
