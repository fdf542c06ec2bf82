// Package rollback holds the record of a workload that rolls back automatically, and the rules that several parts share.
//
// The controller in package autorollback advances the record. The controllers of Deployments and StatefulSets run the
// revision that the record names. With data, admission enforces the record: a pod of another revision gets no node, and a write
// that lets clients or other pods reach the new data is committed together with Update.Obstacle. Since the record is part of the
// workload, that commit and the decision to revert exclude each other.
package rollback

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const (
	// RecordAnnotation holds the state of a workload's automatic rollback, as JSON. Only the control plane can write it.
	RecordAnnotation = "wherry.dev/rollback-record"
	// RequestAnnotation holds a person's decision about an update with data: revert:ID, proceed:REVISION or retry:REVISION.
	// The controller removes it.
	RequestAnnotation = "wherry.dev/rollback-request"
	// SnapshotOf names the workload before whose update a VolumeSnapshot was taken. Without it, the snapshot never expires.
	SnapshotOf = "wherry.dev/snapshot-of"
	// Expires is the time at which a snapshot with snapshot-of is deleted. It is set when the workload, or its record, is gone.
	Expires = "wherry.dev/snapshot-expires"
	// Finalizer blocks the deletion of a workload until the revert of each of its claims has begun.
	Finalizer = "wherry.dev/revert"
)

// Controller is the user who writes records.
const Controller = "system:serviceaccount:kube-system:auto-rollback-controller"

// KeepSnapshots is how long a completed update can be undone with its data, and how long snapshots outlive their record.
const KeepSnapshots = claims.KeepDeleted

// Record is the state of a workload's automatic rollback. A revision is the name of a ReplicaSet or ControllerRevision.
type Record struct {
	// Data means that the record covers the claims.
	Data bool `json:"data,omitempty"`
	// Current is the last good revision. It is empty until a revision has been Ready.
	Current string `json:"current,omitempty"`
	// Pinned means that Runs, and not the template, says which revision runs.
	Pinned bool `json:"pinned,omitempty"`
	// Update is the unfinished update, and Last the last completed update whose snapshots remain.
	Update *Update `json:"update,omitempty"`
	Last   *Update `json:"last,omitempty"`
	// Delay says why the template is not rolled out.
	Delay *Delay `json:"delay,omitempty"`
	// Failure describes the last rollback, until an update completes.
	Failure *Failure `json:"failure,omitempty"`
	// Refusal says why the last request was not carried out.
	Refusal string `json:"refusal,omitempty"`
	// Obsolete lists the VolumeSnapshots that are to be deleted.
	Obsolete []string `json:"obsolete,omitempty"`
}

// Phase is the step at which an update is.
type Phase string

// The phases of an update.
const (
	Stopping     Phase = "Stopping"     // the old pods of Update.Ordinal end
	Snapshotting Phase = "Snapshotting" // the snapshots of their claims are taken
	Running      Phase = "Running"      // the new pods run
	Aborting     Phase = "Aborting"     // the new pods end; an obstacle can still prevent the revert
	Reverting    Phase = "Reverting"    // the claims return to their snapshots
)

// Cause says why an update is undone.
type Cause string

// The causes.
const (
	Overdue   Cause = "Overdue"   // the progress deadline has passed
	Replaced  Cause = "Replaced"  // the template has changed
	Requested Cause = "Requested" // a person has asked
)

// Update is the way from one revision to another. A StatefulSet goes ordinal by ordinal; all pods of a Deployment have the
// ordinal 0.
type Update struct {
	ID    string `json:"id"`
	From  string `json:"from"`
	To    string `json:"to"`
	Phase Phase  `json:"phase"`
	// Earlier lists the revisions that ran on the data before From, the oldest first. Only records with data use it.
	Earlier []string `json:"earlier,omitempty"`
	// Began is the revision of the cluster's state at which the update began. Only records with data use it.
	Began uint64 `json:"began,omitempty"`
	// Since is when the phase began. In Running it is the start of the progress deadline, or zero while no pod is awaited.
	// In Record.Last it is the time of completion.
	Since time.Time `json:"since,omitzero"`
	// Overdue means that the progress deadline has passed.
	Overdue bool `json:"overdue,omitempty"`

	// Ordinal is the subject of Stopping and Snapshotting.
	Ordinal int `json:"ordinal,omitempty"`
	// Started lists the ordinals whose claims the new revision may have written.
	Started []int    `json:"started,omitempty"`
	Volumes []Volume `json:"volumes,omitempty"`
	// Available is the most pods of the new revision that were available. Only records without data use it.
	Available int `json:"available,omitempty"`

	// Obstacle says why only a person may revert the data. It is never cleared.
	Obstacle string `json:"obstacle,omitempty"`
	// Cause is set in Aborting and Reverting. Undone is then the revision of the template that gives way to From.
	Cause  Cause  `json:"cause,omitempty"`
	Undone string `json:"undone,omitempty"`
	// Problem says why Reverting does not end.
	Problem string `json:"problem,omitempty"`
}

// Volume is a claim to which the new revision may write.
type Volume struct {
	Ordinal int    `json:"ordinal,omitempty"`
	Claim   string `json:"claim"`
	// Name is the name of the PersistentVolume, and Snapshot that of the VolumeSnapshot. Both are empty for a claim that had
	// no volume, and that the old revision does not use.
	Name     string `json:"name,omitempty"`
	Snapshot string `json:"snapshot,omitempty"`
	// Content identifies the data once the snapshot has been taken, at the time Taken.
	Content string    `json:"content,omitempty"`
	Taken   time.Time `json:"taken,omitzero"`
	// OtherVersion means that the snapshot does not have the old revision's data: the cluster's state was restored from before an update.
	OtherVersion bool `json:"otherVersion,omitempty"`
	// Transfer is the ID of the last transfer of the volume that the update knows.
	Transfer string `json:"transfer,omitempty"`
	Reverted bool   `json:"reverted,omitempty"`
}

// Delay says why a revision is not rolled out.
type Delay struct {
	Revision string    `json:"revision"`
	Problem  string    `json:"problem"`
	Since    time.Time `json:"since"`
	// Downgrade means that the revision is the old version, and the data are the new version's.
	Downgrade bool `json:"downgrade,omitempty"`
	// Earlier means that the downgrade is to a version in Update.Earlier, whose data no snapshot has.
	Earlier bool `json:"earlier,omitempty"`
	// Outages counts how often the pods were stopped in vain. After an outage, the next attempt is at Retry; zero means never.
	Outages int       `json:"outages,omitempty"`
	Retry   time.Time `json:"retry,omitzero"`
}

// Failure is a revision that was rolled back.
type Failure struct {
	Revision string `json:"revision"`
	Cause    Cause  `json:"cause"`
	// Final means that the revision gets no further attempt, even if the template returns.
	Final bool `json:"final,omitempty"`
	// Applied means that the workload has the template of a final failure.
	Applied bool `json:"applied,omitempty"`
}

// RecordOf returns a private copy of a workload's record, or the zero value.
func RecordOf(workload metav1.Object) Record {
	var r Record
	text, ok := workload.GetAnnotations()[RecordAnnotation]
	if !ok || json.Unmarshal([]byte(text), &r) != nil {
		return Record{}
	}
	return r
}

// String returns the value of RecordAnnotation.
func (r Record) String() string {
	text, _ := json.Marshal(r) // strings, numbers and times always marshal
	return string(text)
}

// Runs returns the revision of the pods with an ordinal, or "" if they must not run. It applies only to a pinned record.
func (r Record) Runs(ordinal int) string {
	u := r.Update
	switch {
	case u == nil || !r.Data:
		return r.Current
	case u.Preparing() && u.Ordinal == ordinal: // no pod may write between the snapshot and the new revision
		return ""
	case !slices.Contains(u.Started, ordinal):
		return u.From
	case u.Undoing():
		return ""
	default:
		return u.To
	}
}

// Rejected reports whether the workload has a template that gets no further attempt.
func (r Record) Rejected() bool { return r.Failure != nil && r.Failure.Applied }

// Revisions returns the revisions that must stay in the workload's history.
func (r Record) Revisions() []string {
	names := []string{r.Current}
	for _, u := range []*Update{r.Update, r.Last} {
		if u != nil {
			names = append(names, u.From, u.To, u.Undone)
		}
	}
	if r.Failure != nil {
		names = append(names, r.Failure.Revision)
	}
	return slices.DeleteFunc(names, func(name string) bool { return name == "" })
}

// Undoable returns the update that a person can undo with its data, or nil.
func (r Record) Undoable() *Update {
	switch {
	case !r.Data:
		return nil
	case r.Update == nil:
		return r.Last
	case len(r.Update.Started) == 0:
		return nil
	default:
		return r.Update
	}
}

// Undoing reports whether the update is on its way back.
func (u *Update) Undoing() bool { return u.Phase == Aborting || u.Phase == Reverting }

// Preparing reports whether the pods of u.Ordinal are stopped for their snapshots.
func (u *Update) Preparing() bool { return u.Phase == Stopping || u.Phase == Snapshotting }

// needsPerson reports whether the update is stuck: its revert fails, or it runs past its deadline and was not rolled back.
func (u *Update) needsPerson() bool {
	runsLate := u.Overdue && u.Phase == Running
	return u.Problem != "" || runsLate
}

// Snapshots returns the volumes that have, or are getting, a snapshot. u may be nil.
func (u *Update) Snapshots() []Volume {
	if u == nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(u.Volumes), func(v Volume) bool { return v.Snapshot == "" })
}

// Verb is what a request asks for.
type Verb string

// The verbs. Each request names its subject, so that it cannot apply to a later update.
const (
	Revert  Verb = "revert"  // undo the update with this ID, and its data
	Proceed Verb = "proceed" // run this revision, or the template during this update, on the present data
	Retry   Verb = "retry"   // try the snapshots for this revision now
)

// Request returns the value of RequestAnnotation.
func Request(verb Verb, subject string) string { return string(verb) + ":" + subject }

// ParseRequest is the reverse of Request. It reports whether the value is well-formed.
func ParseRequest(value string) (verb Verb, subject string, ok bool) {
	word, subject, _ := strings.Cut(value, ":")
	verb = Verb(word)
	return verb, subject, subject != "" && slices.Contains([]Verb{Revert, Proceed, Retry}, verb)
}
