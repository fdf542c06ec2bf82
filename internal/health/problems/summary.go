package problems

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/wherry-project/wherry/internal/api"
)

// summarizePods adds the findings of a workload with pods in trouble, and returns them. For each reason that
// pods have of their own, the workload takes the cause of one pod and becomes a problem. Without such a
// reason, the workload is a consequence of a pod.
func summarizePods(s *search, workload api.Key, failing []*Finding) []*Finding {
	summary := countFailing(failing)
	ranked := slices.SortedStableFunc(slices.Values(failing), comparePods)
	worst := ranked[0]
	first := s.add(summaryOf(workload, worst, summary))
	added := []*Finding{first}
	byReason := map[string]*Finding{worst.Reason: first}
	for _, pod := range ranked {
		if byReason[pod.Reason] == nil && podRank(pod) == ownCause {
			f := summaryOf(workload, pod, summary)
			f.Aspect = Aspect(pod.Reason)
			byReason[pod.Reason] = s.add(f)
			added = append(added, f)
		}
		pod.blame(cmp.Or(byReason[pod.Reason], first))
	}
	return added
}

// countFailing says how many pods the findings are about.
func countFailing(failing []*Finding) string {
	names := map[string]bool{}
	for _, f := range failing {
		names[f.Name] = true
	}
	if len(names) == 1 {
		return "one of its pods does not work"
	}
	return fmt.Sprintf("%d of its pods do not work", len(names))
}

// summaryOf returns the finding that a workload has from one of its pods.
func summaryOf(workload api.Key, pod *Finding, summary string) *Finding {
	if pod.Parent != nil {
		return &Finding{Key: workload, Reason: "PodsUnavailable", Since: pod.Since, Cause: summary, Parent: pod}
	}
	return &Finding{
		Key:     workload,
		Reason:  pod.Reason,
		Since:   pod.Since,
		Cause:   podPrefix(pod) + pod.Cause,
		Advice:  pod.Advice,
		Remedy:  pod.Remedy,
		Log:     pod.Log,
		Quiet:   pod.Quiet,
		sources: append(slices.Clone(pod.sources), pod.Key),
		brief:   summary,
		detail:  pod,

		container:   pod.container,
		checkOutput: pod.checkOutput,
	}
}

// podPrefix names a pod in the cause of its workload. The users of Compose never see that name.
func podPrefix(pod *Finding) string {
	if pod.part.project != nil {
		return ""
	}
	return "pod " + pod.Name + ": "
}

// comparePods orders findings by how much they say about their workload, and then by age.
func comparePods(a, b *Finding) int {
	return cmp.Or(cmp.Compare(podRank(a), podRank(b)), a.Since.Compare(b.Since))
}

// The ranks of pods' findings, from the finding that says most about a workload.
const (
	ownCause = iota
	consequence
	quiet
	// formerCause is the own cause of an outdated pod, which the workload's last change may have removed.
	formerCause
	formerlyQuiet
)

func podRank(f *Finding) int {
	switch {
	case f.Parent != nil && !f.Root().Quiet:
		return consequence
	case f.Root().Quiet && f.outdated:
		return formerlyQuiet
	case f.Root().Quiet:
		return quiet
	case f.outdated:
		return formerCause
	default:
		return ownCause
	}
}
