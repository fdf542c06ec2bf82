package problems

import (
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// blameUpdateFor is for how long a completed update counts as the cause of failing pods.
const blameUpdateFor = 24 * time.Hour

const undoAdvice = "Correct the new revision, or go back to the old revision and its data. The newer data then go to the trash"

// checkRecord reports what the record of a workload's automatic rollback says.
func checkRecord(s *search, key api.Key, workload api.Object) {
	r := rollback.RecordOf(workload)
	u := r.Update
	switch {
	case u != nil && u.Problem != "":
		s.add(&Finding{
			Key:      key,
			Aspect:   aspectRollback,
			Reason:   "RollbackFailed",
			Since:    u.Since,
			Cause:    "its pods stay stopped, because its data have not returned: " + u.Problem,
			Advice:   "Remove the cause, and the rollback continues. To start the present template on the data as they are",
			Remedy:   requesting(key, rollback.Proceed, u.ID),
			Critical: true,
		})
	case r.Delay != nil:
		reportDelay(s, key, r.Delay)
	case u != nil:
		runsOverdue := u.Overdue && u.Phase == rollback.Running
		if runsOverdue && u.Obstacle != "" {
			reportFailedUpdate(s, key, "the update is not rolled back, because "+u.Obstacle, true)
		}
	case hasReportableFailure(r):
		reportRolledBack(s, key, r)
	case canUndoLastUpdate(r) && s.recent(r.Last.Since, blameUpdateFor):
		reportFailedUpdate(s, key, "the update is not rolled back, because its pods were Ready at first", false)
	}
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

// undoWithData returns the command for a rollback with data. It also holds if a tool applies the undone template again.
func undoWithData(workload api.Key) *remedy.Remedy {
	return remedy.Wherry(workload.Namespace, "rollout undo %s --with-data", target(workload))
}

func reportDelay(s *search, key api.Key, d *rollback.Delay) {
	f := s.add(&Finding{
		Key:    key,
		Aspect: aspectRollback,
		Reason: "UpdateWaiting",
		Since:  d.Since,
		Cause:  "its last change is not in effect: " + d.Problem,
	})
	proceed := requesting(key, rollback.Proceed, d.Revision)
	switch {
	case d.Downgrade:
		f.suggest("If the old version can read the new data, run "+proceed.Inline()+". To return to the old data too", undoWithData(key))
	case d.Outages > 0:
		f.suggest("To update without a snapshot, run "+proceed.Inline()+". Otherwise remove the cause, and try again",
			requesting(key, rollback.Retry, d.Revision))
	default:
		f.suggest("Remove the cause, and the update begins. To update without a snapshot", proceed)
		f.Quiet = s.recent(d.Since, moment)
	}
}

// reportFailedUpdate gives the finding that a workload has from its failing pods the way back. If the deadline of the update has
// passed, it reports the update in any case.
func reportFailedUpdate(s *search, key api.Key, why string, overdue bool) {
	f := s.failure(key)
	isRootCause := f != nil && f.Parent == nil
	switch {
	case isRootCause && (overdue || podsFail(f)):
		f.Cause = clip(why + ": " + f.Cause)
		if f.brief != "" {
			f.brief = clip(why + ": " + f.brief)
		}
		f.Quiet = false
	case overdue:
		f = s.add(&Finding{Key: key, Aspect: aspectRollback, Cause: "its rollout makes no progress, and " + why})
	default:
		return
	}
	f.Reason = "UpdateFailed"
	f.suggest(undoAdvice, undoWithData(key))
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
	purpose := "If it is to stay as it was before"
	if r.Rejected() {
		purpose = "To try that revision again"
	}
	f.suggest("Correct the manifest, and apply it. "+purpose,
		remedy.Wherry(key.Namespace, "annotate %s "+podspec.RolledBack+"-", target(key)))
}
