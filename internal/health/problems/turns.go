package problems

import (
	"cmp"
	"slices"
)

// Share names the problems that share a limit: those of a namespace or, outside namespaces, those of a resource. A tenant can
// cause any number of problems of volumes, which must not displace those of machines.
func (p Problem) Share() string { return cmp.Or(p.Root.Namespace, "/"+p.Root.Resource) }

// InTurns returns the first element of each share, then the second of each, and so on.
func InTurns[T any](list []T, shareOf func(T) string) []T {
	var rounds [][]T
	taken := map[string]int{}
	for _, element := range list {
		share := shareOf(element)
		round := taken[share]
		if round == len(rounds) {
			rounds = append(rounds, nil)
		}
		rounds[round] = append(rounds[round], element)
		taken[share]++
	}
	return slices.Concat(rounds...)
}

// Limit returns at most n problems, the most important first. The shares take turns.
func Limit(list []Problem, n int) []Problem {
	if len(list) <= n {
		return list
	}
	return slices.SortedStableFunc(slices.Values(InTurns(list, Problem.Share)[:n]), compareProblems)
}
