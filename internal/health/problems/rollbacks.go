package problems

import (
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/autoupdate"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/cluster/updatepoints"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// blameUpdateFor is for how long a completed update counts as the cause of failing pods.
const blameUpdateFor = 24 * time.Hour

const undoAdvice = "Correct the new revision, or go back to the old revision and its data. The newer data then go to the trash"

// checkRecord reports what the record of a workload's automatic rollback says.
func checkRecord(s *search, key api.Key, workload api.Object) {
	w, _ := rollback.Of(workload)
	r := rollback.RecordOf(w)
	u := r.Update
	switch {
	case s.find(key, aspectRollback) != nil: // a claim has needed the finding earlier
	case u != nil && u.Problem != "":
		reportStuckRollback(s, key, u)
	case r.Delay != nil:
		reportDelay(s, w, r)
	case u != nil:
		runsOverdue := u.Overdue && u.Phase == rollback.Running
		if runsOverdue && u.Obstacle != "" {
			reportFailedUpdate(s, w, r, u.Obstacle, true)
		}
	case hasReportableFailure(r) && autoupdate.Requested(w) && s.part(key).project != nil:
		reportServiceRolledBack(s, key, r)
	case hasReportableFailure(r):
		reportRolledBack(s, key, r)
	case canUndoLastUpdate(r) && s.recent(r.Last.Since, blameUpdateFor):
		reportFailedUpdate(s, w, r, "its pods were Ready at first", false)
	}
}

// reportStuckRollback reports a rollback whose claims cannot all be reverted.
func reportStuckRollback(s *search, key api.Key, u *rollback.Update) {
	f := s.add(&Finding{
		Key:      key,
		Aspect:   aspectRollback,
		Reason:   "RollbackFailed",
		Since:    u.Since,
		Cause:    "its pods stay stopped, because its data have not returned: " + u.Problem,
		Critical: true,
	})
	const advice = "Remove the cause, and the rollback continues. "
	warning := ""
	// The warning does not depend on Volume.Reverted, because a revert may finish between this report and the command.
	if len(u.Volumes) > 1 {
		warning = points.MixtureWarning
	}
	if f.part.isService() {
		f.suggest(advice+"To start the file's image on the data as they are"+warning+inDirectory, recreateService(f.part))
		return
	}
	f.suggest(advice+"To start the present template on the data as they are"+warning, requesting(key, rollback.Proceed, u.ID))
}

// hasReportableFailure reports whether an update has missed its deadline, or the workload's template gets no further attempt.
func hasReportableFailure(r rollback.Record) bool {
	if r.Failure == nil {
		return false
	}
	return r.Failure.Cause == rollback.Overdue || r.Rejected()
}

// canUndoLastUpdate reports whether the workload still runs the revision of its last update, and has the snapshots from before it.
func canUndoLastUpdate(r rollback.Record) bool {
	return len(r.Last.Snapshots()) > 0 && r.Last.To == r.Current
}

// requesting returns the command for a request. A tool that manages the workload leaves the annotation alone.
func requesting(workload api.Key, verb rollback.Verb, subject string) *remedy.Remedy {
	request := remedy.Word(rollback.Request(verb, subject))
	return remedy.Wherry(workload.Namespace, "annotate %s --overwrite "+rollback.RequestAnnotation+"=%s", target(workload), request)
}

// inDirectory ends the advice for a command that needs the Compose file.
const inDirectory = ", run in the project's directory"

// recreateService is the request rollback.Proceed for a Compose service: `down` ends its unfinished update, and keeps its data.
func recreateService(p part) *remedy.Remedy {
	compose := composeCommand(p.project)
	name := remedy.Name(p.services[0].Name)
	return compose.With("down %s", name).Then(compose.With("up -d --no-deps --no-restore-point %s", name))
}

func reportDelay(s *search, w rollback.Workload, r rollback.Record) {
	key := w.Key()
	d := r.Delay
	f := s.add(&Finding{
		Key:    key,
		Aspect: aspectRollback,
		Reason: "UpdateWaiting",
		Since:  d.Since,
		Cause:  "its last change is not in effect: " + d.Problem,
	})
	proceed := requesting(key, rollback.Proceed, d.Revision)
	reapply := "Apply the newer template again"
	where := ""
	if f.part.isService() {
		proceed = recreateService(f.part)
		reapply = "Put the newer `image` into the Compose file again"
		where = inDirectory
	}
	switch {
	case d.Earlier:
		f.Cause = clip(f.Cause + ". No snapshot has that version's data, but a backup may")
		f.suggest(reapply+". Only if the old version can read the new data"+where, proceed)
	case d.Downgrade:
		if err := w.CheckUndo(r, s.snap); err != nil {
			f.Cause = clip(f.Cause + ". The old data cannot return, because " + err.Error())
			f.suggest(reapply+". Only if the old version can read the new data"+where, proceed)
			return
		}
		f.suggest("If the old version can read the new data, run "+proceed.Inline()+". To return to the old data too", undoWithData(s, key))
	case d.Outages > 0 && f.part.isService():
		f.suggest("Remove the cause: the update gets a few attempts, hours apart. To update now, without a snapshot"+where, proceed)
	case d.Outages > 0:
		f.suggest("To update without a snapshot, run "+proceed.Inline()+". Otherwise remove the cause, and try again",
			requesting(key, rollback.Retry, d.Revision))
	default:
		f.suggest("Remove the cause, and the update begins. To update without a snapshot"+where, proceed)
		f.Quiet = s.recent(d.Since, moment)
	}
}

// reportFailedUpdate gives the finding that a workload has from its failing pods the way back, or says why there is none. If the
// deadline of the update has passed, it reports the update in any case.
func reportFailedUpdate(s *search, w rollback.Workload, r rollback.Record, obstacle string, overdue bool) {
	key := w.Key()
	f := s.failure(key)
	isRootCause := f != nil && f.Parent == nil
	blamed := isRootCause && (overdue || podsFail(f))
	if !blamed && !overdue {
		return
	}
	why := "the update is not rolled back, because " + obstacle
	noWayBack := w.CheckUndo(r, s.snap)
	if noWayBack != nil {
		why = "the data from before the update cannot return, because " + noWayBack.Error()
	}
	if blamed {
		f.Cause = clip(why + ": " + f.Cause)
		if f.brief != "" {
			f.brief = clip(why + ": " + f.brief)
		}
		f.Quiet = false
	} else {
		f = s.add(&Finding{Key: key, Aspect: aspectRollback, Cause: "its rollout makes no progress, and " + why})
		f.suggest("Correct the new revision. Its Events may say why it fails", describeObject(key))
	}
	f.Reason = "UpdateFailed"
	if noWayBack == nil {
		f.suggest(undoAdvice, undoWithData(s, key))
	}
}

func reportRolledBack(s *search, key api.Key, r rollback.Record) {
	how := "exceeded its deadline and was rolled back"
	if r.Failure.Cause == rollback.Requested {
		how = "was rolled back on request"
	}
	f := s.add(&Finding{
		Key:    key,
		Aspect: aspectRollback,
		Reason: "RolledBack",
		Cause:  "the rollout of revision " + r.Failure.Revision + " " + how + ", so the last change is not in effect",
	})
	f.suggest(rolledBackAdvice(s, key, r))
}

// rolledBackAdvice returns the ways out of a rollback.
func rolledBackAdvice(s *search, key api.Key, r rollback.Record) (string, *remedy.Remedy) {
	const (
		correct  = "Correct the manifest, and apply it. "
		keep     = correct + "If it is to stay as it was before"
		inSource = "Correct the manifest, or remove the annotation " + podspec.RolledBack
	)
	forget := remedy.Wherry(key.Namespace, "annotate %s "+podspec.RolledBack+"-", target(key))
	if !r.Rejected() {
		return keep, s.changingOr(key, inSource+" if you have reverted the change", forget)
	}
	// A plain `rollout undo` would choose the failed revision. With data, it may also remove the annotation that guards them.
	good := get[*appsv1.ReplicaSet](s, keyOf(replicaSets, key.Namespace, r.Current))
	if key.Resource == deployments && good != nil && !r.Data {
		revision := remedy.Word(good.Annotations[revisionAnnotation])
		undo := remedy.Wherry(key.Namespace, "rollout undo %s --to-revision=%s", target(key), revision)
		return keep, s.changingOr(key, inSource+" to try again", undo)
	}
	return correct + "To try that revision again", forget
}

// reportServiceRolledBack reports the failed automatic update of a Compose service.
func reportServiceRolledBack(s *search, key api.Key, r rollback.Record) {
	f := s.add(&Finding{
		Key:    key,
		Aspect: aspectRollback,
		Reason: "RolledBack",
		Cause:  "the new image of its tag has not come up, so the former image has returned",
	})
	up := composeCommand(s.part(key).project).With("up -d")
	f.suggest("The tag's next image is tried by itself. To end this report"+inDirectory, up)
	if r.Data {
		f.Cause += " with its data"
		return
	}
	if log, err := updatepoints.Load(s.snap, key.Namespace); err == nil && log.Latest(key.Name) != "" {
		f.Cause += ", on the data that the new version has left"
		restore := restoreTo(s, api.Key{Namespace: key.Namespace}, remedy.Word(log.Latest(key.Name))) // with its dependencies
		f.suggest("If it works, end this report by "+up.Inline()+". To return to the data from before the update", restore)
	}
}
