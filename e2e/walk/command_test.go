package walk

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"time"

	"github.com/wherry-project/wherry/e2e/walk/script"
	"github.com/wherry-project/wherry/internal/testbed"
)

// result is the outcome of a shell command.
type result struct {
	line           string
	stdout, stderr string
	err            error
}

var errKilled = errors.New("killed")

func (r result) ok() bool { return r.err == nil }

func (r result) String() string {
	return fmt.Sprintf("`%s`: %v\n%s", r.line, r.err, strings.TrimSpace(r.stdout+r.stderr))
}

// isUnfinished reports whether the cluster may go on with the request after the command has ended.
func (r result) isUnfinished() bool {
	return errors.Is(r.err, errKilled) || strings.Contains(r.stderr, "continues without this command")
}

// execute runs a line in the shell of a host. It kills the command when ctx ends, or after the limit.
func (c *cluster) execute(ctx context.Context, limit time.Duration, host, line string) result {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var stdout, stderr strings.Builder
	err := c.bed.Run(ctx, host, testbed.Command{Argv: []string{"bash", "-c", line}, Dir: c.dir, Stdout: &stdout, Stderr: &stderr})
	if exit := (*testbed.ExitError)(nil); errors.As(err, &exit) {
		err = fmt.Errorf("exit code %d", exit.Code)
	} else if err != nil && ctx.Err() != nil {
		err = errKilled
	}
	return result{line: line, stdout: stdout.String(), stderr: stderr.String(), err: err}
}

// call is the user while running one action, or a fault. Only one goroutine uses it.
type call struct {
	*step
	*script.Call
	rand *rand.Rand
	// killed means that a fault has killed a command, so the rest of the action does not run.
	killed bool
	// lastSucceeded means that the last command has succeeded.
	lastSucceeded bool
}

// choose draws one of the options, or repeats the choice of a script.
func (u *call) choose(name string, options ...string) string {
	return u.Choose(u.rand, name, options...)
}

// chooseAmong is choose for options whose names differ from run to run. It records the position.
func (u *call) chooseAmong(name string, options []string) string {
	positions := []string{"1", "1", "2", "3"}[:min(len(options)+1, 4)]
	return options[number(u.choose(name, positions...))-1]
}

func (u *call) chooseClaim() string { return u.choose("claim", u.app.claims()...) }

// evictFlag returns the flag --evict, which the user sometimes forgets.
func (u *call) evictFlag() string {
	if u.choose("evict", "yes", "yes", "yes", "yes", "yes", "yes", "no") == "no" {
		return ""
	}
	return " --evict"
}

// note adds a line to the script.
func (u *call) note(format string, args ...any) {
	u.Commands = append(u.Commands, fmt.Sprintf(format, args...))
}

// wherry runs a command in the application's namespace.
func (u *call) wherry(format string, args ...any) result {
	return u.shell("wherry -n %s %s", u.app.name, fmt.Sprintf(format, args...))
}

// compose runs a command for the application's Compose project.
func (u *call) compose(format string, args ...any) result {
	return u.shell("wherry compose -f %s %s", u.app.file, fmt.Sprintf(format, args...))
}

// shell runs a line on the client. If the command asks which copy to use, the user answers.
func (u *call) shell(format string, args ...any) result {
	r := u.within(commandLimit, testbed.Client, fmt.Sprintf(format, args...))
	offered := false
	for range 4 { // a restore asks for its point and for a confirmation; the loop that applies may create a claim, and then a volume
		answer := u.answer(r)
		if answer == "" {
			break
		}
		offered = offered || offeredCommand.MatchString(r.stderr)
		r = u.within(commandLimit, testbed.Client, answer)
	}
	if offered && !r.ok() && u.isIdeal() {
		u.fail(checkRemedies, "a command that an error has offered fails as printed: %v", r)
	}
	return r
}

// offeredCommand matches the command for one answer to a question, which is printed if there is no terminal.
var offeredCommand = regexp.MustCompile(`(?m)^  (wherry .* --to \S+)   # `)

// lostLabel matches the command that `wherry compose` offers after a restore has created the namespace without its labels.
var lostLabel = regexp.MustCompile("lacks the project's label.*`(wherry label namespace [^`]+)`")

// answer returns the command that answers the questions of a command, or "".
func (u *call) answer(r result) string {
	if r.ok() {
		return ""
	}
	if strings.Contains(r.stderr, "confirm the plan with --yes") {
		return r.line + " --yes"
	}
	if u.app != nil && u.app.reapplied && strings.Contains(r.stderr, "nothing was restored: repeat the command") {
		return r.line
	}
	if isComposeUp(r.line) && strings.Contains(r.stderr, "a way back by --no-restore-point") && !u.isIdeal() {
		return r.line + " --no-restore-point"
	}
	if label := lostLabel.FindStringSubmatch(r.stderr); label != nil {
		return label[1] + " && " + r.line
	}
	if offers := captured(offeredCommand, r.stderr); len(offers) > 0 {
		return u.chooseAmong("answer", offers)
	}
	return ""
}

// on runs a line on another host than the client.
func (u *call) on(host, format string, args ...any) result {
	return u.within(commandLimit, host, fmt.Sprintf(format, args...))
}

// within runs a line on a host, and records the line and its effects.
func (u *call) within(limit time.Duration, host, line string) result {
	if u.killed {
		return result{line: line, err: errKilled}
	}
	if isComposeUp(line) && u.isIdeal() {
		limit = updateLimit
	}
	ctx, isFirst, ended := u.beginCommand()
	r := u.cluster.execute(ctx, generous(limit), host, line)
	u.killed = ctx.Err() != nil && !r.ok()
	u.lastSucceeded = r.ok()
	ended(r)
	if host != testbed.Client {
		line = fmt.Sprintf("testbed exec %s -- bash -c '%s'", host, strings.ReplaceAll(line, "'", `'\''`))
	}
	if !r.ok() {
		_, message, _ := strings.Cut(strings.ToLower(r.stderr), "error")
		message, _, _ = strings.Cut(message, "\n")
		line += fmt.Sprintf("  # %v%.200s", r.err, message)
	}
	u.note("%s", line)
	switch {
	case panicked.MatchString(r.stderr):
		u.fail(checkRest, "a command has panicked: %v", r)
	case wrongUsage.MatchString(r.stderr):
		u.fail(checkRemedies, "a command does not exist in this form: %v", r)
	case staleRefusal.MatchString(r.stderr):
		u.fail(checkRemedies, "a restore was refused because a controller has written an object: %v", r)
	case errors.Is(r.err, errKilled) && !u.killed && u.isIdeal():
		u.fail(checkTruth, "a command does not end: %v", r)
	}
	u.interpret(r)
	// A recovery may follow an action of the cluster, which has changed the application without a command of its step.
	if isFirst && !r.ok() && u.Name != recoveryCall {
		u.checkRefusal(r)
	}
	return r
}

var staleRefusal = regexp.MustCompile(`cannot return: .*the object has been modified`)

var wrongUsage = regexp.MustCompile(`(?i)\bunknown (shorthand )?(flag|command)\b|\baccepts .*\barg\(s\)`)

// must records a failure unless a command has succeeded. It is for the manual's procedures, in rounds without faults.
func (u *call) must(r result) bool {
	if !r.ok() {
		u.fail(checkRemedies, "a command of the manual fails: %v", r)
	}
	return r.ok()
}

// do records a failure if a change of the testbed has failed. line is the equivalent command.
func (u *call) do(line string, err error) bool {
	u.note("testbed %s", line)
	if err != nil {
		u.fail(checkRest, "testbed %s: %v", line, err)
	}
	return err == nil
}

var (
	restoreCommand = regexp.MustCompile(`^wherry( compose -[pf] \S+)?( -n \S+)? restore\b`)
	// importCommand matches an import, with its claim and its archive.
	importCommand = regexp.MustCompile(`volume import (\S+) (\S+)`)
)

// interpret records which data a command has named. It applies to the commands of actions and to remedies alike.
func (s *step) interpret(r result) {
	if s.app == nil {
		return
	}
	switch imported := importCommand.FindStringSubmatch(r.line); {
	case restoreCommand.MatchString(r.line):
		s.interpretRestore(r)
	case imported != nil && !s.isRefusal(r):
		s.permit(permit{name: imported[2], reported: r.ok()}, imported[1])
		s.excuse(imported[1])
	case strings.Contains(r.line, "volume purge"):
		s.change(func(i *intent) { i.purged = true })
	case strings.Contains(r.line, "rollback-request=proceed"):
		s.excuseVersion(s.app.claims()...)
	case strings.Contains(r.line, "local.wherry.dev/hold-"):
		s.excuse(s.app.claims()...)
	}
}

// isRefusal reports whether a command has failed, and can have no later effect. A fault or another action may end a command after
// the cluster has accepted its request.
func (s *step) isRefusal(r result) bool {
	return !r.ok() && !r.isUnfinished() && s.exclusive && s.faultless
}
