package imageupdates

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

const (
	// maxTurn is how long the rollout of an update delays the updates of other workloads.
	maxTurn = time.Hour
	// maxAge is the age up to which an update relies on a check.
	maxAge = 10 * time.Minute
	// prepareTimeout limits the pulls before an update.
	prepareTimeout = 30 * time.Minute
	// maxDetailsBytes limits a node's description of an image.
	maxDetailsBytes = 1 << 20
)

// rollsOut reports whether a rollout or a rollback of the workload is in progress.
func (w *workload) rollsOut() bool {
	protected, ok := rollback.Of(w.Object)
	return ok && protected.Rollout() == rollback.InProgress
}

// follow records the images of an update as tried once the workload has changed, and ends the update with its rollout.
// It reports whether the next update, if any, has to wait.
func (u Updater) follow(ctx context.Context, snap *store.Snapshot, a *attempt) (busy bool, err error) {
	if a == nil {
		return false, nil
	}
	if w := workloadAt(snap, a.Workload); w != nil && w.GetUID() == a.UID && w.GetGeneration() > a.Generation {
		if err := u.rememberTried(ctx, w, a.Images); err != nil {
			return true, err
		}
		if w.rollsOut() && !isDue(a.Since.Add(maxTurn)) {
			return true, nil
		}
	}
	return false, u.changeState(ctx, func(s *state) { s.Current = nil })
}

// beginNext begins at most one update. The namespaces take turns. A namespace with a stopped service waits.
func (u Updater) beginNext(ctx context.Context, s state) error {
	snap, err := u.snapshot(ctx)
	if err != nil {
		return err
	}
	asking := slices.DeleteFunc(optedIn(snap), func(w *workload) bool {
		return slices.ContainsFunc(s.Stopped, func(entry stopped) bool { return entry.Key.Namespace == w.key.Namespace })
	})
	first := max(slices.IndexFunc(asking, func(w *workload) bool { return w.key.Namespace > s.LastNamespace }), 0)
	for _, w := range slices.Concat(asking[first:], asking[:first]) {
		r, err := w.stored()
		if err != nil {
			return err
		}
		hasCurrentFindings := len(r.Findings) > 0 && r.Fingerprint == w.fingerprint()
		if hasCurrentFindings && w.mayBegin() && len(planUpdate(w, r).targets) > 0 {
			return u.begin(ctx, w, r)
		}
	}
	return nil
}

// begin prepares an update and changes the workload. If that fails, the workload waits for its next check.
func (u Updater) begin(ctx context.Context, w *workload, r result) error {
	if err := u.changeState(ctx, func(s *state) { s.LastNamespace = w.key.Namespace }); err != nil {
		return err
	}
	// An image may have been withdrawn since the check, or a restart may have pulled a moved tag.
	if isDue(r.Checked.Add(maxAge)) || w.movedSince(r) {
		err := u.check(ctx, []*workload{w}, func(_ *workload, fresh result) error {
			fresh.Tried = r.Tried
			r = fresh
			return u.save(ctx, w, fresh)
		})
		if err != nil {
			return err
		}
	}
	p := planUpdate(w, r)
	if len(p.targets) == 0 {
		return nil
	}
	images, err := u.prepare(ctx, w, p)
	if err == nil {
		err = u.apply(ctx, w, r, p, images)
	}
	if reason, final := errors.AsType[postponement](err); final && ctx.Err() == nil {
		u.Events.Event(w.Object, corev1.EventTypeWarning, "ImageUpdatePostponed", clip(string(reason)))
		return u.change(ctx, w, func(r *result) { r.Postponed = clip(string(reason)) })
	}
	return err
}

// movedSince reports whether a pod has left the image that a result has compared with a tag.
func (w *workload) movedSince(r result) bool {
	return !slices.EqualFunc(r.Findings, w.stillValid(r).Findings, func(a, b finding) bool { return a.Moved == b.Moved })
}

// postponement is the error of an update that would fail again if it were repeated at once.
type postponement string

func (p postponement) Error() string { return string(p) }

// prepare returns the new images by container, each with its digest. A node of the workload pulls them first, so that
// the old pod does not stop for an image that cannot be had.
func (u Updater) prepare(ctx context.Context, w *workload, p plan) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, prepareTimeout)
	defer cancel()
	creds := w.credentials()
	pods := w.pods()
	images := map[string]string{}
	for _, t := range p.targets {
		places := u.instances(w, t.container, pods)
		if len(places) == 0 {
			return nil, postponement("no node of the workload is connected")
		}
		at := places[0]
		if err := u.confirm(ctx, w, t, p.pins, at.node); err != nil {
			return nil, err
		}
		images[t.name] = t.image.with(t.digest)
		if err := u.pull(ctx, at, images[t.name], t.policy, creds); err != nil {
			return nil, postponement(fmt.Sprintf("the image with the tag %s cannot be pulled: %v", t.image.tag, err))
		}
	}
	return images, nil
}

// confirm lets two nodes look a target up in the registry, if the workload can run on two. Nodes fetch an image with a
// digest from each other, so the word of one node could put that node's own image on the others. Either of the two nodes
// may be the node that has reported the target. The oldest node other than first confirms, since a join token can add nodes.
func (u Updater) confirm(ctx context.Context, w *workload, t target, pin bool, first string) error {
	isFirst := func(name string) bool { return name == first }
	others, absent := u.possibleNodes(w)
	others = slices.DeleteFunc(others, isFirst)
	absent = slices.DeleteFunc(absent, isFirst)
	// A node that takes no new pods of the workload still reports targets while it has an old pod.
	if len(others)+len(absent) == 0 && t.reporter == first {
		return nil
	}
	if len(others) == 0 && len(absent) > 0 { // or a node could save its lie for the other's next reboot
		return postponement(fmt.Sprintf("node %s has to confirm the digest of %s, but is down, cordoned or under pressure; "+
			"bring it back, remove it, or keep the workload from it by a taint of your own", absent[0], t.image.tag))
	}
	name := t.image.tag
	if pin { // the tag has left the digest
		name += "@" + t.digest
	}
	asked := []string{first}
	if len(others) > 0 {
		asked = []string{others[0], first}
	}
	for _, node := range asked {
		answer := u.newPass(nil).resolve(ctx, t.image, name, w.credentials(), instance{node: node, namespace: w.key.Namespace})
		switch {
		case answer.failure != nil:
			return postponement(fmt.Sprintf("node %s cannot confirm the digest of %s: %s", node, t.image.tag, answer.failure.text))
		case answer.GetDigest() != t.digest:
			return postponement(fmt.Sprintf("node %s gets another digest for %s than was reported; compare the nodes' mirrors",
				node, t.image.tag))
		}
	}
	return nil
}

// pull lets a node get an image as a pod with a pull policy would.
func (u Updater) pull(ctx context.Context, at instance, name string, policy corev1.PullPolicy, creds credentials) error {
	request := &internalv1.NodeInspectImageRequest{Reference: name, Pull: wherryv1.ImagePull_IMAGE_PULL_MISSING,
		DockerConfigs: creds.configs}
	if policy == corev1.PullAlways {
		request.Pull = wherryv1.ImagePull_IMAGE_PULL_ALWAYS
	}
	answers, err := u.Nodes.ClientFor(at.node, at.namespace).InspectImage(ctx, request, grpc.MaxCallRecvMsgSize(maxDetailsBytes))
	for err == nil {
		_, err = answers.Recv()
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

// stillWants reports whether a plan that was made from a check's result holds for the workload as it is now. An outdated
// plan would overwrite a user's change, or update outside the window.
func (w *workload) stillWants(r result, p plan) bool {
	if w.fingerprint() != r.Fingerprint || !w.mayBegin() {
		return false
	}
	return !w.movedSince(r) && slices.Equal(planUpdate(w, r).targets, p.targets)
}

// apply changes the workload, unless the plan no longer holds after the pulls.
func (u Updater) apply(ctx context.Context, before *workload, r result, p plan, images map[string]string) error {
	snap, err := u.snapshot(ctx)
	if err != nil {
		return err
	}
	w := workloadAt(snap, before.key)
	if w == nil || w.GetUID() != before.GetUID() {
		return nil // deleted during the pulls, and possibly created again
	}
	if !w.stillWants(r, p) {
		return nil
	}
	if w.isService() {
		return u.updateService(ctx, w, images)
	}
	return u.write(ctx, w, w.withImages(images), images, p.pins)
}

// write records an update, and then stores next, which is the workload with the images.
func (u Updater) write(ctx context.Context, w *workload, next api.Object, images map[string]string, pins bool) error {
	names := slices.Compact(slices.Sorted(maps.Values(images)))
	a := &attempt{Workload: w.key, UID: w.GetUID(), Generation: w.GetGeneration(), Images: names, Since: time.Now()}
	if err := u.changeState(ctx, func(s *state) { s.Current = a }); err != nil {
		return err
	}
	_, err := u.Writer.Update(ctx, next)
	switch {
	case err == nil && pins:
		u.Events.Event(w.Object, corev1.EventTypeNormal, "ImagePinned",
			"Pinned the running images before an update, so that a rollback returns to them: "+strings.Join(names, ", "))
		return nil
	case err == nil:
		u.Events.Event(w.Object, corev1.EventTypeNormal, "ImageUpdated", "Updating to "+strings.Join(names, ", "))
		return nil
	case errors.Is(err, apierr.ErrConflict): // the next step tries again
		return u.changeState(ctx, func(s *state) { s.Current = nil })
	default: // follow finds out whether the write has taken effect
		return postponement("the workload cannot be changed: " + err.Error())
	}
}
