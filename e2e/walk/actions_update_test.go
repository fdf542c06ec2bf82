package walk

import (
	"regexp"
	"strings"
)

func isProject(_ *cluster, a *app) bool { return a.isCompose() }

var (
	createdPoint = regexp.MustCompile(`Restore point (\w+) .* Created`)
	wayBack      = regexp.MustCompile(`(?m)^  (wherry compose .* restore --to \w+)$`)
)

// undoComposeUpdate updates a project by `up`, and returns to the point before. After a failure, it runs the command that `up` prints.
func (u *call) undoComposeUpdate(broken bool) {
	before, _, _ := u.app.writers[0].state()
	u.edit(broken)
	r := u.shell("%s", applyCommand(u.app))
	made := captured(createdPoint, r.stderr)
	printed := captured(wayBack, r.stderr)
	explained := len(printed) > 0 && strings.Contains(r.stderr, "and is broken")
	switch {
	case broken && explained:
		r = u.shell("%s", printed[0])
	case !broken && r.ok() && len(made) > 0:
		r = u.compose("restore --to %s", made[0])
	case u.isIdeal():
		u.fail(checkRemedies, "an update lacks its restore point, or its failure lacks the log and the way back: %v", r)
	}
	if !u.isIdeal() { // a killed `up` has to be repeated
		u.disturb()
	} else if u.must(r) {
		u.change(func(i *intent) { i.restoredVersion = before.Version })
	}
}
