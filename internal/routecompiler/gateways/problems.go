package gateways

import (
	"slices"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
)

// ReasonIgnored is the reason of a Problem with a field that has no effect.
const ReasonIgnored = "FieldIgnored"

// maxProblems limits the Problems of one object.
const maxProblems = 20

// Problem is a part of an object that is not served as written.
type Problem struct {
	Object api.Object
	routes.Fault
	// Outage means that requests fail because of the problem.
	Outage bool
}

// problemLog collects the Problems of one call of Resolve.
type problemLog struct {
	list     []Problem
	reported map[api.Object][]routes.Fault
}

// report records a fault, if it exists.
func (l *problemLog) report(obj api.Object, f routes.Fault, outage bool) {
	if list := l.reported[obj]; f.Exists() && len(list) < maxProblems && !slices.Contains(list, f) {
		l.reported[obj] = append(list, f)
		l.list = append(l.list, Problem{obj, f, outage})
	}
}
