package walk

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const (
	// maxCommands is the number of commands that must suffice to bring an application back.
	maxCommands = 3
	// hesitation is how long a problem must last before the user acts on it.
	hesitation = 3 * time.Second
	// remedyTime is how long the user waits for the effect of a remedy. It is also how long status may take to report a failed
	// request, or to drop a problem whose cause has gone.
	remedyTime = 20 * time.Second
	// stuckLimit is how long a problem may last whose remedy only shows more. The cluster repeats failed work every minute.
	stuckLimit = 100 * time.Second
	// editLimit is stuckLimit for a remedy that asks the user to correct an object. The walk's objects are correct.
	editLimit = 30 * time.Second
)

// recovery is the user at the end of a step, who starts what the step has stopped, reads status, and runs its remedies.
type recovery struct {
	*call
	began time.Time
	// view is the last view of the application.
	view *view
	// settled is when the objects became ready, or zero.
	settled time.Time
	// explained is when the user last knew why the application was down.
	explained time.Time
	// reported has the kinds of the objects for which status has had a problem, apart from their backups.
	reported map[string]bool
	// seen and followed have the times at which each present problem appeared, and at which the user last acted on it.
	seen, followed map[string]time.Time
	// freed means that the user has freed space for the application.
	freed bool
	// spent counts the commands for an application that is down.
	spent int
	// restarted has the claims whose pods the user has restarted for their growth.
	restarted map[string]bool
	// blocked is when the user's attempts to start the application began to fail, or zero.
	blocked time.Time
	// unmet is when the walk first saw a failed request that status does not report, or zero.
	unmet time.Time
	// ignored has the failed requests that the walk has reported.
	ignored map[string]bool
}

// recover runs the checks "truth" and "remedies", and reports whether the application is up, and status has no problem for it.
func (u *call) recover() bool {
	r := &recovery{
		call:      u,
		began:     time.Now(),
		explained: time.Now(),
		seen:      map[string]time.Time{},
		followed:  map[string]time.Time{},
		restarted: map[string]bool{},
		reported:  map[string]bool{},
		ignored:   map[string]bool{},
	}
	waits := map[string]int{}
	defer func() { u.recovered = time.Now() }()
	var obstacle error
	for ; time.Since(r.began) < 2*harness.Patience; wake.Sleep(u.cluster.t.Context(), pollInterval) {
		obstacle = r.obstacle()
		reason := fmt.Sprintf("%.80v, with the problems %v", obstacle, slices.Sorted(maps.Keys(r.seen)))
		waits[reason]++
		if waits[reason] > waits[u.awaited] {
			u.awaited = reason
		}
		if !r.blocked.IsZero() && time.Since(r.blocked) > generous(stuckLimit) {
			u.fail(checkRemedies, "%v", obstacle)
			return false
		}
		if obstacle != nil && time.Since(r.began) < hesitation {
			continue // most applications return by themselves, and status takes processor time
		}
		switch done, up := r.examine(obstacle); {
		case done && up && len(r.sequels) > 0:
			r.runSequels()
		case done:
			return up
		}
	}
	u.fail(checkRemedies, "the application does not come to rest: %v", obstacle)
	return false
}

// runSequels ends the step's actions. The application then has to be up once more.
func (r *recovery) runSequels() {
	for _, sequel := range r.sequels {
		sequel(r)
	}
	r.sequels = nil
	r.began = time.Now()
	r.explained = r.began
	r.settled = time.Time{}
}

// obstacle returns why the application is not up yet, or nil.
func (r *recovery) obstacle() error {
	if r.app == nil {
		return nil
	}
	v, err := r.app.look(r.cluster.t.Context(), r.cluster.kube)
	if err == nil {
		r.view = v
		err = errors.Join(r.resume(), v.checkReady(r.app))
	}
	if err != nil {
		r.settled = time.Time{}
		return err
	}
	if r.settled.IsZero() {
		r.settled = time.Now()
	}
	if err := answersSince(r.app, r.settled); err != nil {
		return err
	}
	for _, w := range r.app.writers {
		last, _, _ := w.state()
		if !slices.ContainsFunc(v.workloads, func(x workload) bool { return x.version == last.Version }) {
			return fmt.Errorf("%s runs version %d, which no template has", w.name, last.Version)
		}
	}
	return nil
}

// answersSince returns an error unless each pod of an application has acknowledged a write that was sent after a time.
func answersSince(a *app, start time.Time) error {
	for _, w := range a.writers {
		if _, sent, err := w.state(); !sent.After(start) {
			return errors.Join(fmt.Errorf("%s does not answer", w.name), err)
		}
	}
	return nil
}

// checkReady returns an error while the objects show that the application is not running, or that work is under way.
func (v *view) checkReady(a *app) error {
	ready := 0
	for _, p := range v.pods {
		isReady := func(c corev1.PodCondition) bool { return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue }
		switch {
		case p.Status.Phase == corev1.PodFailed: // evicted pods stay to be looked at
		case p.DeletionTimestamp != nil || !slices.ContainsFunc(p.Status.Conditions, isReady):
			return fmt.Errorf("pod %s is not ready", p.Name)
		default:
			ready++
		}
	}
	for i, pv := range v.volumes {
		if t := claims.TransferOf(&pv); t.Active() {
			return fmt.Errorf("the transfer %s of claim %s is %s", t.Kind, pv.Spec.ClaimRef.Name, t.State)
		}
		if claims.HoldOf(&pv).Unsettled() {
			return fmt.Errorf("claim %s waits for its newest data", pv.Spec.ClaimRef.Name)
		}
		if claims.Fenced(&pv) {
			return fmt.Errorf("claim %s is being restored", pv.Spec.ClaimRef.Name)
		}
		if v.volume(pv.Spec.ClaimRef.Name) != &v.volumes[i] {
			return fmt.Errorf("volume %s has lost its claim, and is not in the trash yet", pv.Name)
		}
	}
	switch {
	case v.fenced:
		return errors.New("a directory is being restored")
	case v.terminating, slices.ContainsFunc(v.claims, func(c corev1.PersistentVolumeClaim) bool { return c.DeletionTimestamp != nil }):
		return errors.New("its objects are being deleted")
	case slices.ContainsFunc(v.workloads, func(w workload) bool { return w.stale }):
		return errors.New("a controller has not seen the last change")
	case ready != len(a.writers):
		return fmt.Errorf("it has %d ready pods", ready)
	}
	return nil
}

// problems returns the problems that status has listed for the step's subject after a time. The cluster has all problems but those
// of retired applications.
func (s *step) problems(notBefore time.Time) (found []*wherryv1.Problem, err error) {
	status, err := s.cluster.status(notBefore)
	for _, p := range status.GetProblems() {
		namespaces := namespacesOf(p)
		concerns := !slices.ContainsFunc(namespaces, s.cluster.isRetired)
		if s.app != nil {
			concerns = slices.Contains(namespaces, s.app.name)
		}
		if concerns {
			found = append(found, p)
		}
	}
	return found, err
}

// namespacesOf returns the namespaces that a problem names.
func namespacesOf(p *wherryv1.Problem) (names []string) {
	for _, o := range append([]*wherryv1.Subject{p.GetObject()}, p.GetConsequences()...) {
		if o.GetKind() == "Namespace" {
			names = append(names, o.GetName())
		} else {
			names = append(names, o.GetNamespace())
		}
	}
	return names
}

func describe(p *wherryv1.Problem) string {
	o := p.GetObject()
	command := p.GetRemedy().GetCommand()
	return fmt.Sprintf("%s %s: %s: %s. %s: `%s`", o.GetKind(), o.GetName(), p.GetReason(), p.GetCause(), p.GetAdvice(), command)
}

func keyOf(p *wherryv1.Problem) string {
	return p.GetObject().GetKind() + "/" + p.GetObject().GetName() + "/" + p.GetReason()
}

// examine compares status with the application, and acts on a problem. It reports whether the recovery is over, and its result.
func (r *recovery) examine(obstacle error) (done, up bool) {
	notBefore := time.Now().Add(-time.Second)
	if obstacle == nil && r.settled.After(notBefore) {
		notBefore = r.settled
	}
	problems, err := r.problems(notBefore)
	if err != nil {
		return false, false
	}
	now := map[string]time.Time{}
	for _, p := range problems {
		if !strings.HasPrefix(p.GetReason(), "Backup") {
			r.reported[p.GetObject().GetKind()] = true
		}
		now[keyOf(p)] = time.Now()
		if since, known := r.seen[keyOf(p)]; known {
			now[keyOf(p)] = since
		}
	}
	r.seen = now
	if obstacle != nil && r.app != nil && r.thawsVolume() {
		return true, false
	}
	switch {
	case len(problems) > 0:
		r.explained = time.Now()
		return !r.follow(problems[0], obstacle), false
	case obstacle == nil:
		return r.checkRequests(), true
	case time.Since(r.explained) > generous(silenceLimit):
		r.fail(checkTruth, "status has no problem, but the application has been down for %v: %v", silenceLimit, obstacle)
		return true, false
	}
	return false, false
}

var (
	// showsMore matches the remedies that change nothing.
	showsMore = regexp.MustCompile(
		`^wherry( compose -p \S+)?( -n \S+)? (ps|logs|describe|events|get|status|top|history|volume list|backup list)\b`)
	// needsPerson matches the remedies that cannot run as printed: those with words to replace, with an editor, or for another machine.
	needsPerson = regexp.MustCompile(`\b[A-Z]{3,}\b|^wherry( -n \S+)? edit | up -d$|^ssh |^$`)
	// pointID matches the ID of a restore point, which may look like a word to replace.
	pointID    = regexp.MustCompile(`--to [A-Z0-9]{8}\b`)
	lacksSpace = regexp.MustCompile(`\b(space|room|storage)\b|free for volumes|keeps deleted or replaced data`)
)

// follow acts on a problem, and reports whether the recovery can go on. obstacle is nil if the application is up.
func (r *recovery) follow(p *wherryv1.Problem, obstacle error) bool {
	key := keyOf(p)
	age := time.Since(r.seen[key])
	followed, wasFollowed := r.followed[key]
	switch {
	case age < hesitation:
		return true
	case obstacle == nil && r.allWentWell():
		if age < generous(remedyTime) {
			return true
		}
		r.fail(checkTruth, "all is well, but status reports %s", describe(p))
		return false
	case strings.Contains(p.GetRemedy().GetCommand(), claims.Acknowledged): // the failure is over, so the command does not count
		return r.tolerate(p, age, stuckLimit) && r.runRemedy(p)
	case p.GetReason() == "SnapshotLost": // no pod waits for a snapshot, so its deletion does not count either
		return r.tolerate(p, age, stuckLimit) && (wasFollowed || r.runRemedy(p))
	case r.freesSpace(p.GetCause()):
		r.followed[key] = time.Now()
		return true
	case wasFollowed && time.Since(followed) < generous(remedyTime):
		return true
	case p.GetReason() == "ClaimOfOtherVersion" && r.app != nil: // a corrected version would have to wait too
		r.followed[key] = time.Now()
		r.returnToLastVersion(p.GetObject().GetName())
		return r.spend(obstacle, p)
	case r.hasToCorrect(age):
		r.edit(false)
		if !r.apply("").ok() && r.app.isCompose() { // it may have stopped the services for a restore point
			r.disturb()
		}
		r.followed[key] = time.Now()
		return r.spend(obstacle, p)
	case strings.HasSuffix(p.GetRemedy().GetCommand(), " history"): // a restore takes its place once the planner accepts it
		return r.tolerate(p, age, stuckLimit)
	case showsMore.MatchString(p.GetRemedy().GetCommand()):
		return r.tolerate(p, age, stuckLimit) && (wasFollowed || r.runRemedy(p))
	case isComposeUp(p.GetRemedy().GetCommand()) && r.app != nil && !r.isIdeal():
		if age < generous(remedyTime) { // most such problems end with their fault
			return true
		}
		r.disturb()
		r.freesSpace(r.apply("").stderr)
		r.followed[key] = time.Now()
		return r.tolerate(p, age, stuckLimit) && r.spend(obstacle, p)
	case needsPerson.MatchString(pointID.ReplaceAllString(p.GetRemedy().GetCommand(), "")):
		return r.tolerate(p, age, editLimit)
	default:
		return r.tolerate(p, age, stuckLimit) && r.spend(obstacle, p) && r.runRemedy(p)
	}
}

// freesSpace frees space on tight disks if a message complains of it, and reports whether that is new to the application.
func (r *recovery) freesSpace(message string) bool {
	if r.cluster.spare == 0 || r.freed || !lacksSpace.MatchString(message) {
		return false
	}
	r.freed = true
	r.cluster.loosen(r.call)
	return true
}

// allWentWell reports whether the step gives no reason for a problem.
func (r *recovery) allWentWell() bool {
	risky := slices.ContainsFunc(r.actions, func(name string) bool { return !actionNamed(name).harmless })
	return r.isIdeal() && !risky && !r.failed
}

// hasToCorrect reports whether the cause is the user's broken version, and the cluster will not roll it back.
func (r *recovery) hasToCorrect(age time.Duration) bool {
	if r.view == nil || !slices.ContainsFunc(r.view.workloads, func(w workload) bool { return w.broken }) {
		return false
	}
	return !r.app.rollsBack || r.spent > 0 || age > 2*remedyTime
}

// tolerate reports whether a problem is younger than the limit.
func (r *recovery) tolerate(p *wherryv1.Problem, age, limit time.Duration) bool {
	limit = generous(limit)
	if age > limit {
		r.fail(checkRemedies, "the remedy does not end the problem %s", describe(p))
	}
	return age <= limit
}

// spend counts a command, and reports whether it is within the limit.
func (r *recovery) spend(obstacle error, p *wherryv1.Problem) bool {
	if obstacle == nil {
		return true
	}
	r.spent++
	if r.spent > maxCommands {
		r.fail(checkRemedies, "%d commands have not brought the application back; status now reports %s", maxCommands, describe(p))
	}
	return r.spent <= maxCommands
}

// runRemedy runs a remedy as printed, and reports whether it has worked. A remedy that status no longer prints may fail.
func (r *recovery) runRemedy(p *wherryv1.Problem) bool {
	r.note("# status: %s %s: %s", p.GetObject().GetKind(), p.GetObject().GetName(), p.GetReason())
	command := p.GetRemedy().GetCommand()
	if strings.Contains(command, "rollout undo") && r.app != nil {
		r.excuseVersion(r.app.data()...)
	}
	if p.GetReason() == "RollbackFailed" && strings.Contains(p.GetAdvice(), "the volumes may be of different moments") && r.app != nil {
		r.excuseMoment(r.app.claims()...)
	}
	result := r.shell("%s", command)
	r.followed[keyOf(p)] = time.Now()
	if result.ok() {
		return true
	}
	if r.freesSpace(result.stderr) {
		r.spent--
		return true
	}
	problems, err := r.problems(time.Now())
	sameRemedy := func(q *wherryv1.Problem) bool { return q.GetRemedy().GetCommand() == command }
	if err != nil || !slices.ContainsFunc(problems, sameRemedy) {
		return true
	}
	r.fail(checkRemedies, "the remedy for %s fails as printed: %v", p.GetReason(), result)
	return false
}

// request is something that the cluster has accepted, but not fulfilled.
type request struct {
	text string
	// reported means that status has had a problem for the object of the request.
	reported bool
	// withdraw may be nil.
	withdraw func()
}

// checkRequests checks that status has reported each request that has failed. It reports whether the check is over.
func (r *recovery) checkRequests() bool {
	failed := slices.DeleteFunc(r.failedRequests(), func(x request) bool { return r.ignored[x.text] })
	switch {
	case len(failed) == 0:
		return true
	case failed[0].reported:
	case r.unmet.IsZero():
		r.unmet = time.Now()
		return false
	case time.Since(r.unmet) < generous(remedyTime):
		return false
	default:
		r.fail(checkTruth, "status has no problem, but %s", failed[0].text)
	}
	r.ignored[failed[0].text] = true
	if failed[0].withdraw != nil {
		failed[0].withdraw()
	}
	return false
}

func (r *recovery) failedRequests() (all []request) {
	if r.app == nil {
		return nil
	}
	for _, c := range r.view.claims {
		if !r.app.awaitsGrowth(&c) {
			continue
		}
		capacity := c.Status.Capacity.Storage()
		all = append(all, request{
			text:     fmt.Sprintf("claim %s does not grow from %v to %v", c.Name, capacity, c.Spec.Resources.Requests.Storage()),
			reported: r.reported["PersistentVolumeClaim"],
			withdraw: func() {
				lowest := capacity.Value()>>20 + 1
				r.app.refusedSizes[c.Name] = lowest << 20
				r.resize(c.Name, fmt.Sprint(lowest, "Mi"))
			},
		})
	}
	for id, t := range r.view.transfers() {
		failed := t.State == claims.Failed && t.Problem != restorerecord.Cancelled // the user has asked for a cancellation
		if failed && r.unfinished && r.before.transfers()[id].ID == "" {
			all = append(all, request{
				text:     fmt.Sprintf("the transfer %s has failed after its command had ended: %s", t.Kind, t.Problem),
				reported: r.reported["PersistentVolumeClaim"],
			})
		}
	}
	if last, _, _ := r.app.writers[0].state(); last.Version < r.version {
		all = append(all, request{
			text:     fmt.Sprintf("version %d runs instead of version %d", last.Version, r.version),
			reported: r.reported["Deployment"] || r.reported["StatefulSet"],
		})
	}
	return all
}
