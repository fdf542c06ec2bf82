package imageupdates

import (
	"context"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/autoupdate"
	"github.com/wherry-project/wherry/internal/base/imagetag"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// results is the resource of the records that hold a result. Each is named by its workload's UID.
const results = "imagechecks.internal.wherry"

// stateKey is the key of the state's record.
var stateKey = api.Key{Resource: "imageupdates.internal.wherry", Name: "cluster"}

// maxTried limits the images that a workload's record remembers. The oldest are dropped.
const maxTried = 64

// state is what a new leader needs to continue.
type state struct {
	// NextCheck is when the daily check is due. It is zero without the setting.
	NextCheck time.Time `json:"nextCheck,omitzero"`
	// Checking means that the daily check has begun and not ended.
	Checking bool `json:"checking,omitempty"`
	// Current is the automatic update in progress, or nil.
	Current *attempt `json:"current,omitempty"`
	// Stopped has the services that are being stopped for a restore point, and must start again.
	Stopped []stopped `json:"stopped,omitempty"`
	// LastNamespace has had the last turn.
	LastNamespace string `json:"lastNamespace,omitempty"`
}

// attempt is an automatic update. It is stored before the workload changes.
type attempt struct {
	Workload api.Key   `json:"workload"`
	UID      types.UID `json:"uid"`
	// Generation is the workload's before the update.
	Generation int64     `json:"generation"`
	Images     []string  `json:"images"`
	Since      time.Time `json:"since"`
}

// result is the last check of a workload. A workload that is up to date has a record only if it has opted in.
type result struct {
	Workload    api.Key   `json:"workload"`
	Fingerprint string    `json:"fingerprint,omitempty"`
	Checked     time.Time `json:"checked,omitzero"`
	// Retry is when to repeat a check that has failed for a temporary reason.
	Retry    time.Time `json:"retry,omitzero"`
	Findings []finding `json:"findings,omitempty"`
	// Postponed says why an update could not begin. The next check clears it.
	Postponed string `json:"postponed,omitempty"`
	// Tried has the images that automatic updates have set. It outlasts the checks. An annotation could not hold it,
	// because `kubectl rollout undo` replaces a Deployment's annotations.
	Tried []string `json:"tried,omitempty"`
	// GoodPoint is the last restore point of a Compose service that did not follow a failed update. It outlasts the checks too.
	GoodPoint string `json:"goodPoint,omitempty"`
}

// finding is a container that is outdated, or could not be checked.
type finding struct {
	Container string `json:"container"`
	Image     string `json:"image"`
	imagetag.Newer
	Moved *move `json:"moved,omitempty"`
	// Failure says why the tag could not be resolved, and Incomplete why Newer may lack versions.
	Failure    string `json:"failure,omitempty"`
	Incomplete string `json:"incomplete,omitempty"`
}

// move is the change of a tag's digest.
type move struct {
	To string `json:"to"`
	// From is the digest of the running image. It is empty if the image was pulled from another repository.
	From    string `json:"from,omitempty"`
	ImageID string `json:"imageID"`
	// Reporter is the node that has reported both digests.
	Reporter string `json:"reporter,omitempty"`
}

func (f finding) reportable() bool {
	return f.Moved != nil || f.Newer != imagetag.Newer{} || f.Failure != "" || f.Incomplete != ""
}

func resultKey(uid types.UID) api.Key { return api.Key{Resource: results, Name: string(uid)} }

// stored returns the workload's record, or the zero value.
func (w *workload) stored() (result, error) {
	r, _, err := record.Read[result](w.snap, resultKey(w.GetUID()))
	return r, err
}

// watched reports whether Wherry checks the workload by itself.
func (w *workload) watched() bool {
	return autoupdate.Requested(w) || settings.Read(w.snap).DailyImageCheck
}

// save stores the result of a watched workload, unless it says nothing.
func (c *Checker) save(ctx context.Context, w *workload, r result) error {
	old, err := w.stored()
	switch {
	case err != nil || !w.watched():
		return err
	case len(r.Findings) == 0 && len(old.Findings) == 0 && !autoupdate.Requested(w):
		return nil
	}
	return c.change(ctx, w, func(stored *result) {
		r.Tried = stored.Tried
		r.GoodPoint = stored.GoodPoint
		*stored = r
	})
}

func (c *Checker) change(ctx context.Context, w *workload, edit func(*result)) error {
	return record.Update(ctx, c.Store, resultKey(w.GetUID()), result{Workload: w.key}, edit)
}

// rememberTried adds images to the workload's record, unless it has them.
func (c *Checker) rememberTried(ctx context.Context, w *workload, images []string) error {
	old, err := w.stored()
	missing := slices.DeleteFunc(slices.Clone(images), func(image string) bool { return slices.Contains(old.Tried, image) })
	if err != nil || len(missing) == 0 {
		return err
	}
	return c.change(ctx, w, func(r *result) {
		r.Tried = append(r.Tried, missing...)
		r.Tried = r.Tried[max(len(r.Tried)-maxTried, 0):]
	})
}

// storedResult is a record with its workload, which is nil if it is gone.
type storedResult struct {
	result
	record   *api.Record
	workload *workload
}

// storedResults returns all records of results.
func storedResults(snap *store.Snapshot) ([]storedResult, error) {
	var all []storedResult
	for stored := range snap.Scan(results, "", api.Key{}) {
		r, err := record.Decode[result](stored)
		if err != nil {
			return nil, err
		}
		w := workloadAt(snap, r.Workload)
		if w != nil && string(w.GetUID()) != stored.Name {
			w = nil
		}
		all = append(all, storedResult{result: r, record: stored, workload: w})
	}
	return all, nil
}

// obsolete reports whether a record can be deleted.
func (s storedResult) obsolete() bool {
	switch {
	case s.workload == nil:
		return true
	case len(s.Tried) > 0 || autoupdate.Requested(s.workload):
		return false
	default:
		return len(s.Findings) == 0 || !s.workload.watched()
	}
}

// makeRoom deletes the obsolete results before a user's check saves more. No quota counts results, and the Updater may be waiting for a
// pull while a tenant replaces its workloads again and again.
func (c *Checker) makeRoom(ctx context.Context) error {
	snap, err := c.stateWith(ctx, "")
	if err != nil {
		return err
	}
	stored, err := storedResults(snap)
	if err != nil {
		return err
	}
	return c.deleteObsolete(ctx, stored)
}

func (c *Checker) deleteObsolete(ctx context.Context, stored []storedResult) error {
	for _, s := range stored {
		if s.obsolete() {
			if err := record.Delete(ctx, c.Store, s.record.Key); err != nil {
				return err
			}
		}
	}
	return nil
}
