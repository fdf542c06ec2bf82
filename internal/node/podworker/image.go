package podworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/base/writable"
	"github.com/wherry-project/wherry/internal/node/instances"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

const errImagePull = "ErrImagePull"

// A pull reports its progress after firstProgress, and then at growing intervals.
const (
	firstProgress = 10 * time.Second
	lastProgress  = 5 * time.Minute
)

// puller finds the images of a pod's containers and image volumes.
type puller struct {
	images    Images
	cluster   Cluster
	tasks     *tasks
	instances *instances.Store // may be nil
	recheck   func()           // makes the worker call lookForImages; safe for any goroutine
	metrics   *Metrics
	log       *slog.Logger

	attempts map[string]*pullAttempt // by container
}

// pullAttempt is the latest attempt to find a container's image.
type pullAttempt struct {
	fetched bool   // it asked other nodes for an import
	logins  string // identifies the pull secrets and the settings that it used
	cancel  context.CancelFunc
	// present means that the image was on the node when the pull began or failed; came is when the image
	// first appeared afterwards.
	present bool
	came    time.Time
}

// findImage uses the image that is on the node, or pulls it in the background.
func (l *puller) findImage(ctx context.Context, p *podRecord, c *container) {
	spec := p.spec(c.name)
	if img, ok := l.belowLayer(p.pod, spec.Image); ok {
		l.useImage(p, c, img, fmt.Sprintf("Container image %q already present on machine", spec.Image))
		return
	}
	ref, available := l.reference(p.pod, spec.Image)
	auths, problems := PullSecrets(l.cluster.Secret, p.pod)
	attempt := &pullAttempt{logins: loginVersions(l.cluster, p.pod)}
	img, present := l.images.Lookup(ref)
	attempt.present = present
	if last := l.attempts[c.name]; last == nil || !last.fetched {
		attempt.fetched = l.images.Awaits(ref)
	}
	l.attempts[c.name] = attempt
	if attempt.fetched {
		l.fetchImport(ctx, p, c, ref)
		return
	}
	if !available {
		l.reportUnavailable(p, c)
		return
	}
	if spec.ImagePullPolicy != corev1.PullAlways && present && l.images.Permits(img, auths...) {
		l.useImage(p, c, img, fmt.Sprintf("Container image %q already present on machine", ref))
		return
	}
	if img, ok := l.images.Imported(ref); ok {
		l.useImage(p, c, img, fmt.Sprintf("Container image %q, imported on this machine, is used without asking a registry", ref))
		return
	}
	// That image is made without a registry.
	if spec.ImagePullPolicy == corev1.PullNever && ref != routing.Image {
		l.neverPull(p, c)
		return
	}
	for _, message := range problems {
		p.event(corev1.EventTypeWarning, "FailedToRetrieveImagePullSecret", message)
	}
	l.pull(ctx, p, c, ref, auths)
}

// pull pulls an image in the background.
func (l *puller) pull(ctx context.Context, p *podRecord, c *container, ref string, auths []images.Auth) {
	ctx = images.WithOwner(l.begin(ctx, c), p.pod.Namespace)
	p.event(corev1.EventTypeNormal, "Pulling", fmt.Sprintf("Pulling image %q", ref))
	began := time.Now()
	name := p.spec(c.name).Image
	l.tasks.group.Go(func() { l.reportProgress(ctx, p, ref) })
	l.tasks.background(ctx, func(ctx context.Context) func() {
		img, err := l.images.Pull(ctx, ref, auths...)
		l.metrics.operation("pull_image", began, &err)
		return func() { l.recordPull(p, c, name, time.Since(began), img, err) }
	})
}

// begin marks a container as pulling, and returns a context that lasts until end is called.
func (l *puller) begin(ctx context.Context, c *container) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	l.attempts[c.name].cancel = cancel
	c.pulling = true
	return ctx
}

func (l *puller) end(c *container) {
	c.pulling = false
	l.attempts[c.name].cancel()
}

// reportPullBackOff makes the status and the Events say that a pull is retried later.
func reportPullBackOff(p *podRecord, c *container) {
	c.pullFail.reported = true
	p.event(corev1.EventTypeNormal, "BackOff", fmt.Sprintf("Back-off pulling image %q", p.spec(c.name).Image))
	p.event(corev1.EventTypeWarning, "Failed", "Error: ImagePullBackOff")
}

// fetchImport gets an imported image from other nodes, in the background. Then findImage runs again.
func (l *puller) fetchImport(ctx context.Context, p *podRecord, c *container, ref string) {
	ctx = l.begin(ctx, c)
	p.event(corev1.EventTypeNormal, "Pulling",
		fmt.Sprintf("Fetching imported image %q from other nodes", ref))
	l.tasks.background(ctx, func(ctx context.Context) func() {
		_, err := l.images.FetchImport(ctx, ref, false)
		return func() {
			if ctx.Err() != nil {
				return // the fetch was canceled
			}
			l.end(c)
			if err != nil {
				p.event(corev1.EventTypeWarning, "Failed",
					fmt.Sprintf("Failed to %v; is a node that has the image running?", err))
			}
		}
	})
}

// neverPull handles a container with the policy Never whose image is missing, or needs a login that the pod
// lacks.
func (l *puller) neverPull(p *podRecord, c *container) {
	ref := p.spec(c.name).Image
	message := messages.NeverPull(ref)
	if l.attempts[c.name].present {
		if img, ok := l.formerImage(p, c); ok {
			l.useImage(p, c, img, fmt.Sprintf("Container image %q already present on machine", ref))
			return
		}
		message += ", or was pulled with credentials that this pod does not have in its imagePullSecrets"
	}
	c.pullFail = worse(c.pullFail, "ErrImageNeverPull", message, firstBackOff, lastBackOff)
	p.event(corev1.EventTypeWarning, "ErrImageNeverPull", message)
	p.event(corev1.EventTypeWarning, "Failed", "Error: ErrImageNeverPull")
}

// reportProgress records Events about a pull until ctx ends.
func (l *puller) reportProgress(ctx context.Context, p *podRecord, ref string) {
	for delay := (backoff.Backoff{First: firstProgress, Last: lastProgress}); delay.Wait(ctx) == nil; {
		if done, total := l.images.Progress(ref); total > 0 {
			message := fmt.Sprintf("Pulling image %q: %.1f of %.1f MB",
				ref, float64(done)/1e6, float64(total)/1e6)
			l.tasks.send(ctx, func() { p.event(corev1.EventTypeNormal, "Pulling", message) })
		}
	}
}

// recordPull records the result of a pull.
func (l *puller) recordPull(
	p *podRecord, c *container, ref string, took time.Duration, img images.Image, err error,
) {
	if !c.pulling {
		return // the pull was canceled
	}
	l.end(c)
	if ref != p.spec(c.name).Image {
		return // the spec's image has changed meanwhile
	}
	if err == nil {
		took = took.Round(time.Millisecond)
		l.useImage(p, c, img,
			fmt.Sprintf("Successfully pulled image %q in %s (%s including waiting). Image size: %d bytes.",
				ref, took, took, img.Size))
		return
	}
	if img, event, ok := l.fallback(p, c, err); ok {
		l.useImage(p, c, img, event)
		return
	}
	pinned, _ := l.reference(p.pod, ref)
	_, l.attempts[c.name].present = l.images.Lookup(pinned)
	reason := errImagePull
	if errors.Is(err, images.ErrInvalidName) {
		reason = "InvalidImageName"
	}
	c.pullFail = worse(c.pullFail, reason, messages.PullFailed(pullObstacle(err), err), firstBackOff, lastBackOff)
	p.event(corev1.EventTypeWarning, "Failed", fmt.Sprintf("Failed to pull image %q: %v", ref, err))
	p.event(corev1.EventTypeWarning, "Failed", "Error: "+reason)
	l.retryWithNewLogins(p) // they may have changed during the pull
}

// useImage makes img the container's image. If a pod like this one may need the registry to start, useImage
// records the image for the time when the registry is down.
func (l *puller) useImage(p *podRecord, c *container, img images.Image, event string) {
	c.image = &img
	c.pullFail = nil
	p.event(corev1.EventTypeNormal, "Pulled", event)
	if spec := p.spec(c.name); spec.ImagePullPolicy == corev1.PullAlways || !l.images.Permits(img) {
		if err := l.images.Remember(template(l.cluster, p.pod, spec), img); err != nil {
			l.log.Warn("record the pod's image failed", "image", spec.Image, "err", err)
		}
	}
}

// denied reports whether a registry has answered that it does not have a tag, or not for this pod. A missing digest is no denial:
// registries delete a manifest once its tag has moved, and a workload that has pinned or returned to that digest must still start.
func denied(ref string, err error) bool {
	tagMissing := errors.Is(err, apierr.ErrNotFound) && !strings.Contains(ref, "@")
	return tagMissing || errors.Is(err, apierr.ErrUnauthorized)
}

// pullObstacle returns what has kept a pull from succeeding, if the image is not to blame.
func pullObstacle(err error) messages.PullObstacle {
	switch {
	case writable.Full(err):
		return messages.NoSpaceForImage
	case errors.Is(err, apierr.ErrUnavailable), errors.Is(err, apierr.ErrTimeout):
		return messages.RegistryUnreachable
	default:
		return ""
	}
}

// because describes a failed pull in the Event about the image that is used instead.
func because(err error) string {
	if pullObstacle(err) == messages.RegistryUnreachable {
		return fmt.Sprintf("because its registry cannot be reached: %v", err)
	}
	return fmt.Sprintf("because the pull failed: %v", err)
}

// fallback returns the image that ran before, with the message of the Event about its use after a failed pull. It returns false
// if the registry has denied the pull.
func (l *puller) fallback(p *podRecord, c *container, pullErr error) (_ images.Image, event string, ok bool) {
	ref, _ := l.reference(p.pod, p.spec(c.name).Image)
	if denied(ref, pullErr) || ref == routing.Image {
		return images.Image{}, "", false
	}
	img, ok := l.formerImage(p, c)
	if !ok {
		return images.Image{}, "", false
	}
	event = fmt.Sprintf("Container image %q, as it ran on this machine before (%s), is used %s",
		ref, img.PinnedName(p.spec(c.name).Image), shortCopy(because(pullErr)))
	return img, event, true
}

// formerImage returns the image that the container ran last, or else the image that its template ran last.
func (l *puller) formerImage(p *podRecord, c *container) (images.Image, bool) {
	spec := p.spec(c.name)
	if r := cmp.Or(c.current, c.last); r != nil && r.image == spec.Image {
		if img, ok := l.images.Lookup(r.imageID); ok {
			return img, true
		}
	}
	img, ok := l.images.Remembered(template(l.cluster, p.pod, spec))
	pin := projects.PinsOf(p.pod.Annotations)[spec.Image]
	return img, ok && cmp.Or(pin.ID, img.ID) == img.ID
}

// Uses reports whether a container of the sandboxes was created from an image, or has the image as a volume.
func Uses(sandboxes []runtime.Sandbox, img images.Image) bool {
	return slices.ContainsFunc(sandboxes, func(sb runtime.Sandbox) bool {
		return slices.ContainsFunc(sb.Containers, func(c runtime.Container) bool {
			return c.Labels[labelImageConfig] == img.ID || mountsImage(c, img.ID)
		})
	})
}

// pullEnds is how long a pull may continue after its image has appeared on the node. Usually that
// same pull has fetched the image.
const pullEnds = time.Second

// lookForImages ends the wait of containers whose image has appeared on the node, through another
// pod's pull or an import.
func (l *puller) lookForImages(p *podRecord) {
	for _, c := range p.state.pullers() {
		waits := c.image == nil && (c.pulling || c.pullFail != nil)
		if !waits {
			continue
		}
		if ref, available := l.reference(p.pod, p.spec(c.name).Image); !available || !l.appeared(c, ref) {
			continue
		}
		if c.pulling {
			attempt := l.attempts[c.name]
			if attempt.came.IsZero() {
				attempt.came = time.Now()
				time.AfterFunc(pullEnds, l.recheck)
			}
			if time.Since(attempt.came) < pullEnds {
				continue
			}
			l.end(c)
		}
		if c.pullFail != nil {
			c.pullFail.retryAt = time.Time{}
		}
	}
}

// appeared reports whether the image that a container waits for has come to the node since the last attempt.
func (l *puller) appeared(c *container, ref string) bool {
	_, present := l.images.Lookup(ref)
	if present && !l.attempts[c.name].present {
		return true
	}
	if c.pullFail == nil {
		return false
	}
	_, imported := l.images.Imported(ref) // a private image may since have been imported for all pods
	return imported
}

// retryWithNewLogins retries failed pulls at once if pull secrets or the cluster's settings have changed
// since.
func (l *puller) retryWithNewLogins(p *podRecord) {
	for _, c := range p.state.pullers() {
		if c.pullFail != nil && !c.pulling && l.attempts[c.name].logins != loginVersions(l.cluster, p.pod) {
			c.pullFail.retryAt = time.Time{}
		}
	}
}
