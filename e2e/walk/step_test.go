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

// The checks. docs/internals/walk.md describes them.
const (
	checkData        = "data"
	checkTruth       = "truth"
	checkRemedies    = "remedies"
	checkProtections = "protections"
	checkRefusals    = "refusals"
	checkRest        = "rest"
	checkBystander   = "bystander"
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
	// asides has the exports of the claims that populators and restores with --as have filled.
	asides []exportedCopy
	// undone has the rows that the claims had before a restore that the user has undone.
	undone []copyRequest
	// restoredVersions has the version that each pod must run if its claims have got other data.
	restoredVersions map[*writer]int
	// otherMoment has the claims that may be of another moment than the other claims of their pods, and otherVersion the claims that
	// may be newer than their pods. The user has chosen that, or was warned.
	otherMoment, otherVersion []string
	// disturbed means that the user has stopped or deleted objects, and has to start the application again.
	disturbed bool
	// purged means that the user has given up the data in the trash.
	purged bool
	// lostDirectory means that the user has removed the directory, and removedFormer the directories that restores have replaced.
	lostDirectory, removedFormer bool
	// restoredAll means that the application must be as in its saved moment.
	restoredAll bool
	// restores counts the commands `wherry restore`.
	restores int
	// lostNode is the node whose data the user has given up.
	lostNode string
	// unfinished means that a command has ended without the result of its request, and failed that any command has failed.
	unfinished, failed bool
	// version is the version that the user has applied, or 0.
	version int
	// outage means that the bystander's node or its network has been down.
	outage bool
	// sequels has the ends of actions, which run when the application is up and status has no problem.
	sequels []func(*recovery)
}

// permit allows a claim to get the data of a copy.
type permit struct {
	// name is that of a copy, or noData.
	name       string
	isSnapshot bool
	// reported means that a command has said that the claim has these data.
	reported bool
}

// noData is the name in the permit of a deleted claim, whose successor may be empty.
const noData = "no data"

// copyRequest is a copy that must have the rows that its claim had when the command began.
type copyRequest struct {
	claim, name string
	rows        rows.Rows
}

// exportedCopy is an archive that must have exactly the rows of a claim's copy.
type exportedCopy struct{ claim, name, file string }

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

func (s *step) excuseMoment(claims ...string) {
	s.change(func(i *intent) { i.otherMoment = append(i.otherMoment, claims...) })
}

func (s *step) excuseVersion(claims ...string) {
	s.change(func(i *intent) { i.otherVersion = append(i.otherVersion, claims...) })
}

// excuse records that the user wants the data of some claims, whatever their moment and their version.
func (s *step) excuse(claims ...string) {
	s.excuseMoment(claims...)
	s.excuseVersion(claims...)
}

func (s *step) disturb() { s.change(func(i *intent) { i.disturbed = true }) }

func (s *step) whenUp(sequel func(*recovery)) {
	s.change(func(i *intent) { i.sequels = append(i.sequels, sequel) })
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
		text:    fmt.Sprintf(format, args...),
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
	// An update stops the services for its restore point, and may fail after it has begun.
	updates := strings.Contains(r.stderr, "the update has not come up") || strings.Contains(r.stderr, "nothing was updated")
	if accepted || updates || strings.Contains(r.stderr, "the rollback is stuck") {
		return
	}
	if was, is := s.before.fingerprint(), after.fingerprint(); !slices.Equal(was, is) {
		s.fail(checkRefusals, "a refused command has changed the application: %v\nbefore:\n  %s\nafter:\n  %s",
			r, strings.Join(was, "\n  "), strings.Join(is, "\n  "))
	}
}
