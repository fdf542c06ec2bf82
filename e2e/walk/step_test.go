package walk

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/wherry-project/wherry/e2e/walk/rows"
)

// The checks. docs/walk.md describes them.
const (
	checkData      = "data"
	checkTruth     = "truth"
	checkRemedies  = "remedies"
	checkRefusals  = "refusals"
	checkRest      = "rest"
	checkBystander = "bystander"
)

// failure is a check that does not hold.
type failure struct {
	check   string
	subject string
	// format is the format string of text. A replay has the same failure if it has the same format.
	format, text string
	// actions are those of the step, and of the cluster in its round.
	actions []string
}

func (f failure) Error() string {
	return fmt.Sprintf("check %q fails for %s after [%s]: %s", f.check, f.subject, strings.Join(f.actions, " "), f.text)
}

// step is what happens to one application in a round, or to the cluster: no action, one action, or two at once.
type step struct {
	cluster *cluster
	// round is nil during the setup, and at the end.
	round *round
	// app is nil for the step of the cluster.
	app *app
	// before is the view at the beginning of the round.
	before *view
	// actions are those of the step, and of the cluster in its round.
	actions []string
	// exclusive means that no other action concerns the application in this round, and faultless that the round has no fault.
	exclusive, faultless bool

	mu sync.Mutex
	// running has the functions that kill the running commands.
	running  map[int]context.CancelFunc
	commands int
	failures []failure
	// succeeded means that the last command of an action has succeeded.
	succeeded bool
	// up means that the application has come back.
	up bool
	// recovered is when the recovery ended, and awaited is what it has waited for longest.
	recovered time.Time
	awaited   string
	intent
}

// intent has what the user has asked for in a step, and so what the checks must accept.
type intent struct {
	// permits has the data that each claim may get, in the order of the commands.
	permits map[string][]permit
	// copied has the copies that commands have reported as complete.
	copied []copyRequest
	// excused means that the user has chosen the data of single claims or the version, or was warned. The claims may then be of
	// different moments, and newer than the version.
	excused bool
	// disturbed means that the user has stopped or deleted objects, and has to start the application again.
	disturbed bool
	// purged means that the user has given up the data in the trash.
	purged bool
	// lostNode is the node whose data the user has given up.
	lostNode string
	// unfinished means that a command has ended without the result of its request, and failed that any command has failed.
	unfinished, failed bool
	// version is the version that the user has applied, or 0.
	version int
	// outage means that the bystander's node or its network has been down.
	outage bool
	// circumstances are added to each failure.
	circumstances string
}

// The circumstances, by which known failures are recognized.
const (
	restoredNamespace = "The user has restored its namespace."
	volumesChanged    = "Its claims have been moved or replaced since the backup of the state."
	templateChanged   = "Its template has changed since the backup of the state."
	splitClaims       = "No node suits both its pod and all claims of that pod."
)

// permit allows a claim to get the data of a copy.
type permit struct {
	// name is that of a copy, or anyCopy, noData or updateSnapshots.
	name string
	// reported means that a command has said that the claim has these data.
	reported bool
}

const (
	// noData is the name in the permit of a deleted claim, whose successor may be empty.
	noData = "no data"
	// updateSnapshots stands for the snapshots of updates that exist during the round.
	updateSnapshots = "the snapshots of the update"
)

// copyRequest is a copy that must have the rows that its claim had when the command began.
type copyRequest struct {
	claim, name string
	rows        rows.Rows
}

func (c *cluster) newStep(a *app) *step {
	return &step{cluster: c, app: a, running: map[int]context.CancelFunc{}, intent: intent{permits: map[string][]permit{}}}
}

func (s *step) subject() string {
	if s.app == nil {
		return clusterSubject
	}
	return s.app.name
}

// isIdeal reports whether nothing stands in the way of the step's action: no other action, no fault, and no lack of space.
func (s *step) isIdeal() bool { return s.exclusive && s.faultless && s.cluster.spare == 0 }

// change modifies the intent. Two actions of a step run at once.
func (s *step) change(modify func(*intent)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	modify(&s.intent)
}

func (s *step) excuse()  { s.change(func(i *intent) { i.excused = true }) }
func (s *step) disturb() { s.change(func(i *intent) { i.disturbed = true }) }

// mention adds a circumstance to the step's later failures.
func (s *step) mention(circumstance string) {
	s.change(func(i *intent) {
		if !strings.Contains(i.circumstances, circumstance) {
			i.circumstances += "\n" + circumstance
		}
	})
}

func (s *step) permit(p permit, claims ...string) {
	s.change(func(i *intent) {
		for _, claim := range claims {
			i.permits[claim] = append(i.permits[claim], p)
		}
	})
}

func (s *step) fail(check, format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failures = append(s.failures, failure{
		check:   check,
		subject: s.subject(),
		format:  format,
		text:    fmt.Sprintf(format, args...) + s.circumstances,
		actions: s.actions,
	})
}

// firstFailure returns nil if all checks have held so far.
func (s *step) firstFailure() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.failures) == 0 {
		return nil
	}
	return s.failures[0]
}

// beginCommand returns the context of a command, which killCommands ends, and a function to call with its result.
func (s *step) beginCommand() (ctx context.Context, isFirst bool, ended func(result)) {
	ctx, cancel := context.WithCancel(s.cluster.t.Context())
	s.mu.Lock()
	defer s.mu.Unlock()
	s.commands++
	id := s.commands
	s.running[id] = cancel
	return ctx, id == 1, func(r result) {
		cancel()
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.running, id)
		s.unfinished = s.unfinished || r.isUnfinished()
		s.failed = s.failed || !r.ok()
	}
}

// killCommands kills the running commands, and reports whether there were any.
func (s *step) killCommands() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, kill := range s.running {
		kill()
	}
	return len(s.running) > 0
}

// checkRefusal checks that the failed first command of a step has changed nothing, unless the cluster has accepted its request.
func (s *step) checkRefusal(r result) {
	if s.app == nil || !s.exclusive || !s.faultless || errors.Is(r.err, errKilled) {
		return
	}
	after := s.cluster.look(s.app)
	former := s.before.transfers()
	accepted := slices.ContainsFunc(slices.Collect(maps.Keys(after.transfers())), func(id string) bool { return former[id].ID == "" })
	if accepted || strings.Contains(r.stderr, "the rollback is stuck") {
		return
	}
	if was, is := s.before.fingerprint(), after.fingerprint(); !slices.Equal(was, is) {
		s.fail(checkRefusals, "a refused command has changed the application: %v\nbefore:\n  %s\nafter:\n  %s",
			r, strings.Join(was, "\n  "), strings.Join(is, "\n  "))
	}
}
