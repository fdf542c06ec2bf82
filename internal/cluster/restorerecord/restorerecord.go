// Package restorerecord has the stored records of restores: what each does, for whom, and how far it has come. No API serves or
// edits them. Package restoreplan makes the plans, and package restorer carries them out.
package restorerecord

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// Resource has one record for each namespace with restores, under the namespace's name. So one compare-and-set decides whether two
// restores conflict.
const Resource = "restores.internal.wherry"

// Plan is what a restore does. It names the objects, which stay in their Source.
type Plan struct {
	// NamespaceUID is empty until a lost namespace has been created again, from Namespace.
	NamespaceUID types.UID         `json:"namespaceUID,omitempty"`
	Namespace    *corev1.Namespace `json:"namespace,omitempty"`
	Steps        []Step            `json:"steps,omitempty"`
	Source       Source            `json:"source,omitzero"`
	Create       []Ref             `json:"create,omitempty"`
	Update       []Ref             `json:"update,omitempty"`
	// Unchanged has the workloads of the restored claims that have the point's template already. Their pods may still be of another.
	Unchanged []Ref `json:"unchanged,omitempty"`
	// Predecessor is the lost namespace whose objects return, if any.
	Predecessor types.UID `json:"predecessor,omitempty"`
	// Undo is the ID of an update of the only workload in Update. The engine of rollbacks then does all the work.
	// Revision is the revision to which that workload returns.
	Undo     string `json:"undo,omitempty"`
	Revision string `json:"revision,omitempty"`
	// Stops has the names of the pods that were running when the plan was made.
	Stops    []string `json:"stops,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
}

// Source has the objects of a restore: a backup of the state, or what an earlier restore or an update has replaced.
type Source struct {
	Backup  string    `json:"backup,omitempty"`
	Restore string    `json:"restore,omitempty"`
	Time    time.Time `json:"time,omitzero"`
}

// Ref names an object of the Source.
type Ref struct {
	Key api.Key `json:"key"`
	// Name is KIND/NAME.
	Name string `json:"name"`
	// Volume is the retained volume on other storage to which a claim returns.
	Volume string `json:"volume,omitempty"`
}

// Step gives one claim or one directory its data.
type Step struct {
	// Either Claim or Directory is set. A directory's Target has only Node and Replaces.
	Claim     string      `json:"claim,omitempty"`
	Directory *Directory  `json:"directory,omitempty"`
	Copy      points.Copy `json:"copy"`
	// Target loses its objects when the restore has ended.
	Target  transfers.Target `json:"target"`
	Request claims.Transfer  `json:"request,omitzero"`

	// Unread means that the backup was too large to be read beforehand. At most one step has it.
	Unread bool `json:"unread,omitempty"`
	// Replaced is the stamp of the claim's former data, by which the catalog recognizes them in the trash.
	Replaced string `json:"replaced,omitempty"`
	// Interim is the moment of the former data if a failed restore has brought them. They are then not what an undo returns to.
	Interim time.Time `json:"interim,omitzero"`
	// Transfer is set once the request is stored.
	Transfer transfers.Ref `json:"transfer,omitzero"`
	Done     bool          `json:"done,omitempty"`
	Failure  string        `json:"failure,omitempty"`
}

// Directory is a directory that gets data. Package backupscheduler carries its step out.
type Directory struct {
	Path string `json:"path"`
	// Mount is the mount point of the file system that must have the directory.
	Mount string `json:"mount,omitempty"`
	// MayReplace means that a person has agreed to replace whatever files the directory has.
	MayReplace bool `json:"mayReplace,omitempty"`
	// Problem says why the last attempt has to be repeated. Busy means that the directory was in use.
	Problem string `json:"problem,omitempty"`
	Busy    bool   `json:"busy,omitempty"`
}

// Name returns the name of the claim, or the directory as NODE:PATH.
func (s Step) Name() string {
	if s.Directory != nil {
		return hostdirs.Directory{Node: s.Target.Node, Path: s.Directory.Path}.String()
	}
	return s.Claim
}

// NewID returns the ID of a new restore. It is in capitals, so no namespace and no other point has this name.
func NewID() string { return rand.Text()[:8] }

// StepID returns the name by which a node knows a step of a restore.
func StepID(restore string, index int) string { return fmt.Sprint(restore, "-", index) }

// Ended reports whether the step has succeeded or failed.
func (s Step) Ended() bool { return s.Done || s.Failure != "" }

// Names returns the names of the claims and directories that get data.
func (p Plan) Names() []string {
	var names []string
	for _, step := range p.Steps {
		names = append(names, step.Name())
	}
	return names
}

// MayBegin reports whether it is the turn of a step. An unread backup returns first and alone, so that its damage changes nothing.
func (p Plan) MayBegin(step Step) bool {
	return step.Unread || !slices.ContainsFunc(p.Steps, func(other Step) bool { return other.Unread && !other.Done })
}

// Returning returns the existing objects that must be as in the point when the restore ends.
func (p Plan) Returning() []Ref { return slices.Concat(p.Update, p.Unchanged) }

// ETag returns a hash of the changes to which a person has agreed.
func (p Plan) ETag() string {
	hash := sha256.New()
	for _, step := range p.Steps {
		fmt.Fprintln(hash, step.Name(), step.Copy.ID, step.Copy.Node, step.Copy.Form, step.Copy.Handle, step.Target.Replaces)
	}
	fmt.Fprintln(hash, p.NamespaceUID, p.Create, p.Update, p.Undo)
	return hex.EncodeToString(hash.Sum(nil)[:8])
}

// Phase is how far a restore has come.
type Phase string

// The phases, in their order. A restore with Plan.Undo has Undoing in the place of Stopping to Restarting.
const (
	Preparing    Phase = "Preparing"    // a lost namespace is created, and the claims are fenced
	Stopping     Phase = "Stopping"     // the pods end that may use the former data
	Transferring Phase = "Transferring" // the claims get their data
	Writing      Phase = "Writing"      // the objects are created and updated
	Switching    Phase = "Switching"    // the workloads' controllers take up the restored templates
	Restarting   Phase = "Restarting"   // the pods end that have the former templates or configuration
	Undoing      Phase = "Undoing"
	Done         Phase = "Done"

	Failed     Phase = "Failed"     // until a person cancels it, or begins another restore
	Cancelling Phase = "Cancelling" // the unfinished transfers are given up
	Dismissed  Phase = "Dismissed"
)

// Restore is a plan that a person has asked for, with its progress.
type Restore struct {
	ID string `json:"id"`
	// User has asked for the restore, and makes all its changes.
	User api.User `json:"user"`
	// Request is the caller's request_id, and Arguments a hash of the request.
	Request   string `json:"request,omitempty"`
	Arguments string `json:"arguments"`
	// Line is the last rewind of the state before the request. After a later rewind, the record may be outdated.
	Line  uint64    `json:"line,omitempty"`
	Began time.Time `json:"began"`
	Plan  Plan      `json:"plan"`

	Phase Phase     `json:"phase"`
	Since time.Time `json:"since"`
	// Problem says why the phase does not end, or why the restore has failed. Attempts counts the failures in this phase.
	Problem  string `json:"problem,omitempty"`
	Attempts int    `json:"attempts,omitempty"`
	// Pods are the pods that must end in this phase.
	Pods []types.UID `json:"pods,omitempty"`
	// Inherited has the fenced claims of the restores that this restore has replaced.
	Inherited []string `json:"inherited,omitempty"`
	// Continues is the ID of the failed restore that has begun what this restore completes. The two are undone together.
	Continues string `json:"continues,omitempty"`
	// Templates has a hash of each pod specification that the restore has written, by Ref.Name.
	Templates map[string]string `json:"templates,omitempty"`
	// Mixed means that claims and objects may be of different moments, so no pod may start after a failure.
	Mixed bool `json:"mixed,omitempty"`
	// Warnings have come up since the plan.
	Warnings []string `json:"warnings,omitempty"`
}

// Point returns the name under which the data and objects that the restore replaces are one point.
func (r *Restore) Point() string { return cmp.Or(r.Continues, r.ID) }

// Closed reports whether the restore needs neither the leader nor a person.
func (r *Restore) Closed() bool { return r.Phase == Done || r.Phase == Dismissed }

// Running reports whether the leader is working on the restore.
func (r *Restore) Running() bool { return !r.Closed() && r.Phase != Failed }

// Names returns the claims and directories that the restore concerns.
func (r *Restore) Names() []string { return append(r.Plan.Names(), r.Inherited...) }

// Fences returns the claims and directories on which no pod may start.
func (r *Restore) Fences() []string {
	harmless := r.Phase == Failed && !r.Mixed
	if r.Closed() || harmless || r.Plan.Undo != "" {
		return nil
	}
	return r.Names()
}

// Enter begins a phase.
func (r *Restore) Enter(phase Phase, now time.Time) {
	r.Phase = phase
	r.Since = now
	r.Problem = ""
	r.Attempts = 0
	r.Pods = nil
	if !r.Closed() {
		return
	}
	r.Plan.Namespace = nil
	for i := range r.Plan.Steps {
		r.Plan.Steps[i].Target.Claim = nil
		r.Plan.Steps[i].Target.Volume = nil
	}
}

// Cancel ends the restore on behalf of a user.
func (r *Restore) Cancel(by api.User, now time.Time) {
	if len(r.Fences()) == 0 { // it has no unfinished transfer
		r.Enter(Dismissed, now)
		r.Problem = Cancelled
		return
	}
	r.User = by
	r.Enter(Cancelling, now)
}

// Cancelled is the problem of a restore, and of its transfers, after Cancel.
const Cancelled = "a person has cancelled it"

// overlaps reports whether the restore and a plan change the same claim or object.
func (r *Restore) overlaps(p Plan) bool {
	for _, name := range r.Names() { // no claim has a slash in its name
		if slices.ContainsFunc(p.Names(), func(other string) bool { return beneath.Overlap(name, other) }) {
			return true
		}
	}
	objects := slices.Concat(p.Create, p.Update)
	return slices.ContainsFunc(slices.Concat(r.Plan.Create, r.Plan.Update), func(ref Ref) bool { return slices.Contains(objects, ref) })
}

// Everything is the target on which a cluster administrator may perform every verb. A restore reads Secrets from backups, and
// gives data to any claim, so it needs these rights.
var Everything = api.Target{Group: "*", Resource: "*"}
