// Package imageupdates finds newer images for workloads, and updates the workloads that have opted in. The nodes
// ask the registries, with the pull secrets of each workload's own namespace.
//
// Invariants: without the setting or the annotation, only a user's command asks a registry, and nothing is stored.
// An update is recorded before the workload changes, so that a new leader neither begins a second update nor repeats
// a version.
package imageupdates

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/autoupdate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/keyed"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/image/imagereport"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// maxUpdates limits the containers in a response.
const maxUpdates = 500

// Nodes calls the nodes. dispatch.Server provides it.
type Nodes interface {
	ClientFor(node, namespace string) internalv1.NodeClient
	// Nodes returns the nodes that are connected.
	Nodes() []string
}

// Checker asks the registries for a member.
type Checker struct {
	Store store.Store
	Nodes Nodes

	pacer      pacer
	namespaces keyed.Locks
}

// Rights says what a user may do with a workload.
type Rights struct {
	// A user who may change a workload can make its nodes pull any image with its pull secrets. A check gives no more.
	Read, Change func(api.Key) bool
}

// Check serves wherryv1.StatusServer.CheckImages. It also refreshes the results of the daily check.
func (c *Checker) Check(ctx context.Context, namespace string, may Rights, send func(*wherryv1.CheckImagesResponse) error) error {
	snap, err := c.stateWith(ctx, namespace)
	if err != nil {
		return err
	}
	readOnly := 0
	list := workloads(snap, namespace, func(r *api.Record) bool {
		if may.Read(r.Key) && !may.Change(r.Key) && workloadAt(snap, r.Key) != nil {
			readOnly++
		}
		return may.Read(r.Key) && may.Change(r.Key)
	})
	last := &wherryv1.CheckImagesResponse{Total: int32(len(list))}
	last.Updates, err = Stored(snap, func(key api.Key) bool {
		if namespace != "" && key.Namespace != namespace {
			return false
		}
		// Only a user who may change a workload starts a new check. A user who may only read it gets the stored result.
		return may.Read(key) && !may.Change(key)
	})
	if err != nil {
		return err
	}
	var saveErr error
	err = c.check(ctx, list, func(w *workload, r result) error {
		old, err := w.stored()
		if err != nil {
			return err
		}
		if last.GetDone() == 0 {
			saveErr = c.makeRoom(ctx)
		}
		if saveErr == nil { // the user gets the answer even if the disk is full
			saveErr = c.save(ctx, w, r)
		}
		r.Tried = old.Tried
		last.Done++
		last.Updates = append(last.Updates, describe(w, r)...)
		return send(&wherryv1.CheckImagesResponse{Done: last.GetDone(), Total: last.GetTotal()})
	})
	if err != nil {
		return err
	}
	if saveErr != nil {
		last.Warnings = append(last.Warnings, "the result was not stored: "+clip(saveErr.Error()))
	}
	if readOnly > 0 {
		last.Warnings = append(last.Warnings, fmt.Sprintf("no registry was asked for %s that you may not change; "+
			"the list has only what the daily check has found for them", report.Count(readOnly, "workload")))
	}
	if n := len(last.GetUpdates()); n > maxUpdates {
		last.Warnings = append(last.Warnings, fmt.Sprintf("only %d of %d containers are shown; choose a namespace", maxUpdates, n))
	}
	last.Updates = ordered(last.GetUpdates())
	return send(last)
}

// Validate returns the error with which Check would refuse a namespace.
func (c *Checker) Validate(ctx context.Context, namespace string) error {
	_, err := c.stateWith(ctx, namespace)
	return err
}

// stateWith returns the current state, or an error if it lacks a namespace that is not empty.
func (c *Checker) stateWith(ctx context.Context, namespace string) (*store.Snapshot, error) {
	snap, err := c.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return nil, err
	}
	if _, exists := snap.Get(api.Key{Resource: "namespaces", Name: namespace}); namespace != "" && !exists {
		return nil, apierr.NotFound("namespaces", namespace)
	}
	return snap, nil
}

// Stored returns the stored findings that still apply to the selected workloads.
func Stored(snap *store.Snapshot, selected func(api.Key) bool) ([]*wherryv1.ImageUpdate, error) {
	all, err := storedResults(snap)
	if err != nil {
		return nil, err
	}
	var updates []*wherryv1.ImageUpdate
	for _, s := range all {
		if s.workload != nil && s.workload.watched() && selected(s.Workload) {
			updates = append(updates, describe(s.workload, s.workload.stillValid(s.result))...)
		}
	}
	return ordered(updates), nil
}

// stillValid returns a result without what has been updated since its check.
func (w *workload) stillValid(r result) result {
	containers := w.containers()
	var valid []finding
	for _, f := range r.Findings {
		i := slices.IndexFunc(containers, func(c container) bool { return c.name == f.Container && c.image.text == f.Image })
		if i < 0 {
			continue
		}
		runsOld := func(pod *corev1.Pod) bool { return imageID(pod, f.Container, f.Image) == f.Moved.ImageID }
		if f.Moved != nil && containers[i].image.digest == "" && !slices.ContainsFunc(w.pods(), runsOld) {
			f.Moved = nil
		}
		if f.reportable() {
			valid = append(valid, f)
		}
	}
	r.Findings = valid
	return r
}

// describe returns the findings of a result in their API form.
func describe(w *workload, r result) []*wherryv1.ImageUpdate {
	if len(r.Findings) == 0 {
		return nil
	}
	manager := w.manager()
	var follows string
	var held map[string]string
	if autoupdate.Requested(w) {
		follows = clip(w.GetAnnotations()[autoupdate.Follow])
		held = planUpdate(w, r).held
	}
	var updates []*wherryv1.ImageUpdate
	subjectOf := problems.ContainerSubjects(w.snap, w.kind, w.key.Namespace, w.key.Name)
	for _, f := range r.Findings {
		updates = append(updates, &wherryv1.ImageUpdate{
			Workload:   subjectOf(f.Container),
			Container:  f.Container,
			Image:      f.Image,
			Digest:     cmp.Or(f.Moved, &move{}).To,
			Patch:      f.Patch,
			Minor:      f.Minor,
			Major:      f.Major,
			Failure:    cmp.Or(f.Failure, f.Incomplete),
			CheckTime:  prototime.Stamp(r.Checked),
			Manager:    manager,
			AutoUpdate: follows,
			Held:       held[f.Container],
		})
	}
	return updates
}

// ordered sorts updates by workload, and returns the first.
func ordered(updates []*wherryv1.ImageUpdate) []*wherryv1.ImageUpdate {
	slices.SortStableFunc(updates, func(a, b *wherryv1.ImageUpdate) int {
		x := a.GetWorkload()
		y := b.GetWorkload()
		return cmp.Or(cmp.Compare(x.GetNamespace(), y.GetNamespace()), cmp.Compare(x.GetName(), y.GetName()),
			cmp.Compare(x.GetKind(), y.GetKind()))
	})
	return updates[:min(len(updates), maxUpdates)]
}

// maxListed is the length, in bytes, up to which a summary lists containers.
const maxListed = 1200

// Summary describes the result of the daily check for the weekly message. It returns "" without the setting, during a
// check, and if all images are up to date.
func Summary(snap *store.Snapshot) (headline, list string, err error) {
	s, _, err := record.Read[state](snap, stateKey)
	if err != nil {
		return "", "", err
	}
	checkFinished := !s.NextCheck.IsZero() && !s.Checking
	if !settings.Read(snap).DailyImageCheck || !checkFinished {
		return "", "", nil
	}
	updates, err := Stored(snap, func(api.Key) bool { return true })
	var entries []string
	size := 0
	for _, u := range updates {
		entry := fmt.Sprintf("%s (%s: %s)", report.Name(u.GetWorkload()), u.GetImage(), cmp.Or(imagereport.Newer(u), "not checked"))
		size += len(entry) + len(", ")
		if size > maxListed {
			entries = append(entries, "and others")
			break
		}
		entries = append(entries, entry)
	}
	return imagereport.Summary(updates), strings.Join(entries, ", "), err
}
