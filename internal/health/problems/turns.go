package problems

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
)

// Share names the problems that share a limit: those of a namespace or, outside namespaces, those of a resource. A tenant can
// cause any number of problems of volumes, which must not displace those of machines.
// A problem that affects another namespace has a share apart, which the problems within its own namespace cannot fill.
func (p Problem) Share() string {
	if p.AffectsOthers() {
		return scopeOf(p.Root) + " " + scopeOf(p.foreign)
	}
	return scopeOf(p.Root)
}

// AffectsOthers reports whether a problem in a namespace has a consequence outside that namespace.
func (p Problem) AffectsOthers() bool { return p.foreign != nil }

// AffectsOthersSince returns the beginning of that consequence, or the zero time.
func (p Problem) AffectsOthersSince() time.Time { return cmp.Or(p.foreign, &Finding{}).Since }

func scopeOf(f *Finding) string { return cmp.Or(f.Namespace, "/"+f.Resource) }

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

// maxBytes leaves room for the rest of a status below gRPC's default limit of 4 MiB.
const maxBytes = 1 << 20

// Limit returns at most n problems and maxBytes, in the order of the list. The shares take turns.
func Limit(list []Problem, n int) []Problem {
	chosen := map[Problem]bool{}
	room := maxBytes
	for _, p := range InTurns(list, Problem.Share) {
		if size := proto.Size(p.Problem); size <= room && len(chosen) < n {
			chosen[p] = true
			room -= size
		}
	}
	return slices.DeleteFunc(slices.Clone(list), func(p Problem) bool { return !chosen[p] })
}
