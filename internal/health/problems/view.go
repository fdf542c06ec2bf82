package problems

import (
	"cmp"
	"slices"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

// MayRead reports whether a user may read an object or, without a name, list a resource.
type MayRead func(api.Key) bool

// Everything is the MayRead of an administrator.
func Everything(api.Key) bool { return true }

func (may MayRead) all(keys []api.Key) bool {
	for _, key := range keys {
		if !may(key) {
			return false
		}
	}
	return true
}

// maxConsequences limits the consequences that a problem names.
const maxConsequences = 20

// Problem is a root cause as one user sees it.
type Problem struct {
	*wherryv1.Problem
	Root *Finding
	// foreign is the first consequence outside the namespace of Root, if Root has a namespace.
	foreign *Finding
}

// Problems returns the problems that affect a namespace, or any if it is "", the most important first. If the
// user may not read the root cause, the problem is that of the nearest consequence that the user may read.
func (r *Report) Problems(may MayRead, namespace string) []Problem {
	visible := func(f *Finding) bool {
		if r.NoLeader {
			return true // the only finding is the missing leader, which affects every user and namespace
		}
		inScope := namespace == "" || f.Namespace == namespace || f.Key == namespaceKey(namespace)
		return inScope && may(f.Key)
	}
	var roots []*Finding
	groups := map[*Finding][]*Finding{}
	for _, f := range r.Findings {
		root := f.Root()
		if root.Quiet || !visible(f) {
			continue
		}
		if groups[root] == nil {
			roots = append(roots, root)
		}
		groups[root] = append(groups[root], f)
	}
	var list []Problem
	for _, root := range roots {
		list = append(list, problemOf(root, groups[root], may))
	}
	slices.SortStableFunc(list, compareProblems)
	return list
}

func compareProblems(a, b Problem) int {
	return cmp.Or(cmp.Compare(a.rank(), b.rank()), cmp.Compare(b.ConsequenceCount, a.ConsequenceCount))
}

// Notes returns the notes about a namespace, or about any if it is "", whose details the user may read.
func (r *Report) Notes(may MayRead, namespace string) (notes []*wherryv1.Problem) {
	for _, f := range r.Findings {
		inScope := namespace == "" || f.Namespace == namespace
		if f.note && !f.Silenced && inScope && may(f.Key) && may.all(f.sources) {
			notes = append(notes, f.describe(may))
		}
	}
	return notes
}

// problemOf describes a root cause. group has the findings with that root that the user may read.
func problemOf(root *Finding, group []*Finding, may MayRead) Problem {
	shown := root
	if !may(root.Key) {
		shown = group[0]
	}
	p := Problem{Problem: shown.describe(may), Root: root}
	if i := slices.IndexFunc(group, func(f *Finding) bool { return f.Namespace != root.Namespace }); i >= 0 && root.Namespace != "" {
		p.foreign = group[i]
	}
	if shown != root && root.detail == nil {
		hidden := root.describe(may)
		p.Cause += "; the cause is a problem of a " + root.Kind + " that you may not read"
		p.Advice = hidden.GetAdvice()
		p.Remedy = hidden.GetRemedy()
	}
	seen := map[api.Key]bool{shown.identity(): true}
	for _, f := range slices.Backward(group) { // the last consequences are those that people notice
		if seen[f.identity()] || f == shown.detail {
			continue
		}
		seen[f.identity()] = true
		p.ConsequenceCount++
		if len(p.Consequences) < maxConsequences {
			p.Consequences = append(p.Consequences, f.subject())
		}
	}
	return p
}

// rank is lower for a more important problem.
func (p Problem) rank() int {
	switch {
	case p.Silenced:
		return 2
	case p.Root.Critical:
		return 0
	default:
		return 1
	}
}

// Explain returns the chains from an object to its root causes.
func (r *Report) Explain(may MayRead, key api.Key) []*wherryv1.Chain {
	if r.NoLeader {
		key = clusterKey
	}
	var chains []*wherryv1.Chain
	seen := map[*Finding]bool{}
	for _, f := range r.of[key] {
		if !seen[f.Root()] {
			seen[f.Root()] = true
			chains = append(chains, chainFrom(f, may))
		}
	}
	return chains
}

// chainFrom follows the parents of a finding, up to the first object that the user may not read.
func chainFrom(f *Finding, may MayRead) *wherryv1.Chain {
	chain := &wherryv1.Chain{Steps: []*wherryv1.Problem{f.describe(may)}}
	for ; f.Parent != nil && may(f.Key); f = f.Parent {
		if f.Resource == pods && f.Parent.detail != nil && f.Parent.Parent == nil {
			break // the workload would only repeat the cause of a pod
		}
		if f.part.workload == f.Parent.identity() && may(f.Parent.Key) { // of the objects of one service, the last knows most
			chain.Steps = chain.Steps[:len(chain.Steps)-1]
		}
		chain.Steps = append(chain.Steps, f.Parent.describe(may))
	}
	return chain
}

// identity is the same for all objects of a Compose service.
func (f *Finding) identity() api.Key { return cmp.Or(f.part.workload, f.Key) }

func (f *Finding) subject() *wherryv1.Subject {
	return &wherryv1.Subject{
		Kind:      f.Kind,
		Namespace: f.Namespace,
		Name:      f.Name,
		Project:   f.part.project.GetName(),
		Service:   f.part.service(f.container).Name,
	}
}

// severity returns that of the root cause, which is none if the root cause is no problem.
func (f *Finding) severity() wherryv1.Severity {
	switch root := f.Root(); {
	case root.Quiet:
		return wherryv1.Severity_SEVERITY_NONE
	case root.Critical:
		return wherryv1.Severity_SEVERITY_CRITICAL
	default:
		return wherryv1.Severity_SEVERITY_WARNING
	}
}

// describe returns a finding without the details that the user may not read.
func (f *Finding) describe(may MayRead) *wherryv1.Problem {
	p := &wherryv1.Problem{
		Object:    f.subject(),
		Severity:  f.severity(),
		Reason:    f.Reason,
		StartTime: prototime.Stamp(f.Since),
		Silenced:  f.Root().Silenced,
	}
	advice := "Ask an administrator to run"
	command := remedy.Local("wherry status")
	switch {
	case !may(f.Key):
		p.Object = &wherryv1.Subject{Kind: f.Kind}
		p.Reason = "Forbidden"
		p.Cause = "you may not read it"
		if f.Key == clusterKey && f.brief != "" {
			p.Cause = f.brief
		}
	case may.all(f.sources):
		p.Cause = f.Cause
		advice = f.Advice
		command = f.Remedy
		p.Log = f.Log
		if len(f.checkOutput) > 0 && may(keyOf(events, f.Namespace, "")) {
			p.CheckOutput = f.checkOutput
		}
		if u := f.unverified; u != nil && !may.all(u.sources) {
			advice = u.advice
			command = u.remedy
		}
	case f.detail != nil && may(f.detail.Key):
		p.Cause = podPrefix(f.detail) + f.detail.brief
	default:
		p.Cause = f.brief
	}
	if !command.Valid() { // with a placeholder for the value, the user would copy the value into a shell
		advice = "The usual command is withheld, because a name or a value is not safe in a shell. Look at the object"
		command = inspect(f.Key)
	}
	p.Advice = OneLine(advice)
	p.Remedy = command.Proto()
	return p
}
