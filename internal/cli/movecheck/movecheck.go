// Package movecheck says what would happen to another cluster's objects on Wherry. What Wherry does comes from the API's kinds, the
// table of fields and the route compiler. This package adds only what it knows of the programs that Wherry replaces.
package movecheck

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/cli/movecheck/inventory"
)

// Harm ranks a finding. The worst is first.
type Harm int

// The harms.
const (
	Open Harm = iota
	CannotRun
	BuiltIn
	Ignored
	NeedsSetting
	NotChecked
	// Public is no harm by itself. It names every route that would refuse nobody, since the input may not show what keeps it private.
	Public
)

func (h Harm) String() string {
	return [...]string{"Would be open", "Cannot run", "Built in, and should go", "Ignored", "Needs a setting", "Not checked", "Public"}[h]
}

// Finding is one line of the report.
type Finding struct {
	Harm Harm
	// Subjects names objects or files. A route that would be open has findings of its own.
	Subjects []string
	// Message ends with the remedy.
	Message string

	// rank is 0 for a route, which comes first, and 1 for other subjects.
	rank int
}

// Check returns the findings, the worst first. It may modify the inventory's objects.
func Check(v *inventory.Inventory) ([]Finding, error) {
	r := &report{}
	for _, gap := range v.Gaps {
		r.add(NotChecked, gap.Subject, "%s", gap.Message)
	}
	c := newCluster(v, r)
	if err := checkObjects(c, r); err != nil {
		return nil, err
	}
	routes := findRoutes(c, r)
	checkProtections(c, routes, r)
	checkCompiled(c, routes, r)
	checkSettings(c, routes, r)
	return r.merged(), nil
}

// report collects findings with one subject each.
type report struct{ list []Finding }

func (r *report) add(harm Harm, subject any, format string, args ...any) {
	f := Finding{Harm: harm, Subjects: []string{fmt.Sprint(subject)}, Message: fmt.Sprintf(format, args...)}
	if _, isRoute := subject.(*route); !isRoute {
		f.rank = 1
	}
	r.list = append(r.list, f)
}

// merged drops repetitions, and joins the subjects that have the same message.
func (r *report) merged() (out []Finding) {
	type line struct {
		harm             Harm
		subject, message string
	}
	slices.SortFunc(r.list, func(a, b Finding) int {
		return cmp.Or(int(a.Harm-b.Harm), a.rank-b.rank, slices.Compare(a.Subjects, b.Subjects), strings.Compare(a.Message, b.Message))
	})
	index := map[line]int{}
	for _, f := range r.list {
		key := line{harm: f.Harm, message: f.Message}
		if f.rank == 0 {
			key.subject = f.Subjects[0]
		}
		if i, ok := index[key]; !ok {
			index[key] = len(out)
			out = append(out, f)
		} else if !slices.Contains(out[i].Subjects, f.Subjects[0]) {
			out[i].Subjects = append(out[i].Subjects, f.Subjects[0])
		}
	}
	return out
}
