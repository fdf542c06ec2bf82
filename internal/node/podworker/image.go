package podworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/routing"
	"github.com/wherry-project/wherry/internal/api/settings"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

const errImagePull = "ErrImagePull"

// A pull reports its progress after firstProgress, and then at growing intervals.
const (
	firstProgress = 10 * time.Second
	lastProgress  = 5 * time.Minute
)

// findImage uses the image that is on the node, or pulls it in the background.
func (w *Worker) findImage(ctx context.Context, c *container) error {
	spec := w.spec(c.name)
	ref := spec.Image
	auths, problems := w.pullSecrets()
	c.logins = w.loginVersions()
	img, present := w.node.Images.Lookup(ref)
	c.present = present
	if c.fetched = !c.fetched && w.node.Images.Awaits(ref); c.fetched {
		w.fetchImport(ctx, c, ref)
		return nil
	}
	switch {
	case spec.ImagePullPolicy != corev1.PullAlways && present && w.node.Images.Permits(img, auths...):
		w.useImage(c, img, fmt.Sprintf("Container image %q already present on machine", ref))
		return nil
	case c.pullErr != nil && w.useImported(c):
		return nil
	case spec.ImagePullPolicy == corev1.PullNever && ref != routing.Image: // that image is made without a registry
		w.neverPull(c)
		return nil
	}
	for _, p := range problems {
		w.event(corev1.EventTypeWarning, "FailedToRetrieveImagePullSecret", p)
	}
	c.pulling, c.came = true, time.Time{}
	ctx, c.endPull = context.WithCancel(ctx)
	w.event(corev1.EventTypeNormal, "Pulling", fmt.Sprintf("Pulling image %q", ref))
	began := time.Now()
	w.group.Go(func() { w.reportProgress(ctx, ref) })
	w.background(ctx, func(ctx context.Context) func(*Worker) {
		img, err := w.node.Images.Pull(ctx, ref, auths...)
		w.node.Metrics.operation("pull_image", began, &err)
		return func(w *Worker) { w.pulled(c, ref, time.Since(began), img, err) }
	})
	return nil
}

// fetchImport gets an imported image from other nodes, in the background. Then findImage runs again.
func (w *Worker) fetchImport(ctx context.Context, c *container, ref string) {
	c.pulling, c.came = true, time.Time{}
	ctx, c.endPull = context.WithCancel(ctx)
	w.event(corev1.EventTypeNormal, "Pulling", fmt.Sprintf("Fetching imported image %q from other nodes", ref))
	w.background(ctx, func(ctx context.Context) func(*Worker) {
		_, err := w.node.Images.FetchImport(ctx, ref, false)
		return func(w *Worker) {
			if ctx.Err() != nil {
				return // the fetch was canceled
			}
			c.pulling = false
			c.endPull()
			if err != nil {
				w.event(corev1.EventTypeWarning, "Failed", fmt.Sprintf("Failed to %v; is a node that has the image running?", err))
			}
		}
	})
}

// neverPull handles a container with the policy Never whose image is missing, or needs a login that the pod lacks.
func (w *Worker) neverPull(c *container) {
	ref := w.spec(c.name).Image
	message := fmt.Sprintf("Container image %q is not present with pull policy of Never", ref)
	if c.present {
		if img, ok := w.formerImage(c); ok {
			w.useImage(c, img, fmt.Sprintf("Container image %q already present on machine", ref))
			return
		}
		message += ", or was pulled with a login that this pod does not have in its imagePullSecrets"
	}
	c.pullFail = worse(c.pullFail, "ErrImageNeverPull", message, firstBackOff, lastBackOff)
	w.event(corev1.EventTypeWarning, "ErrImageNeverPull", message)
	w.event(corev1.EventTypeWarning, "Failed", "Error: ErrImageNeverPull")
}

// reportProgress records Events about a pull until ctx ends.
func (w *Worker) reportProgress(ctx context.Context, ref string) {
	for delay := (backoff.Backoff{First: firstProgress, Last: lastProgress}); delay.Wait(ctx) == nil; {
		if done, total := w.node.Images.Progress(ref); total > 0 {
			message := fmt.Sprintf("Pulling image %q: %.1f of %.1f MB", ref, float64(done)/1e6, float64(total)/1e6)
			w.send(ctx, func(w *Worker) { w.event(corev1.EventTypeNormal, "Pulling", message) })
		}
	}
}

func (w *Worker) pulled(c *container, ref string, took time.Duration, img images.Image, err error) {
	if !c.pulling {
		return // the pull was canceled
	}
	c.pulling = false
	c.endPull()
	if ref != w.spec(c.name).Image {
		return // the spec's image has changed meanwhile
	}
	if c.pullErr = err; err == nil {
		took = took.Round(time.Millisecond)
		w.useImage(c, img,
			fmt.Sprintf("Successfully pulled image %q in %s (%s including waiting). Image size: %d bytes.", ref, took, took, img.Size))
		return
	}
	if w.useImported(c) || w.useFormer(c) {
		return
	}
	_, c.present = w.node.Images.Lookup(ref)
	reason := errImagePull
	if errors.Is(err, images.ErrInvalidName) {
		reason = "InvalidImageName"
	}
	c.pullFail = worse(c.pullFail, reason, err.Error(), firstBackOff, lastBackOff)
	w.event(corev1.EventTypeWarning, "Failed", fmt.Sprintf("Failed to pull image %q: %v", ref, err))
	w.event(corev1.EventTypeWarning, "Failed", "Error: "+reason)
	w.newLogins() // they may have changed during the pull
}

// useImage makes img the container's image. If a pod like this one may need the registry to start, useImage records the
// image for the time when the registry is down.
func (w *Worker) useImage(c *container, img images.Image, event string) {
	c.image, c.pullFail, c.pullErr = &img, nil, nil
	w.event(corev1.EventTypeNormal, "Pulled", event)
	if spec := w.spec(c.name); spec.ImagePullPolicy == corev1.PullAlways || !w.node.Images.Permits(img) {
		if err := w.node.Images.Remember(w.template(spec), img); err != nil {
			w.node.Log.Warn("record the pod's image failed", "pod", w.pod.Namespace+"/"+w.pod.Name, "image", spec.Image, "err", err)
		}
	}
}

// template identifies the containers that get the same image from a registry, such as those of a Deployment's pods. It
// has the UIDs of the pull secrets, so that a pod cannot inherit an image by using the names of another pod's Secrets.
func (w *Worker) template(spec *corev1.Container) string {
	parts := []string{w.pod.Namespace, spec.Name, spec.Image}
	for _, ref := range w.pod.Spec.ImagePullSecrets {
		if s, ok := w.node.Cluster.Secret(w.pod.Namespace, ref.Name); ok {
			parts = append(parts, string(s.UID))
		}
	}
	return fmt.Sprintf("%q", parts)
}

// denied reports whether a registry has answered that it does not have the image, or not for this pod.
func denied(err error) bool {
	return errors.Is(err, apierr.ErrNotFound) || errors.Is(err, apierr.ErrUnauthorized)
}

// because describes a failed pull in the Event about the image that is used instead.
func because(err error) string {
	if errors.Is(err, apierr.ErrUnavailable) || errors.Is(err, apierr.ErrTimeout) {
		return fmt.Sprintf("because its registry cannot be reached: %v", err)
	}
	return fmt.Sprintf("because the pull failed: %v", err)
}

// useImported falls back to an imported image of the same name after any failed pull. Docker Hub answers an unknown
// name like a missing login.
func (w *Worker) useImported(c *container) bool {
	ref := w.spec(c.name).Image
	img, ok := w.node.Images.Imported(ref)
	if ok {
		w.useImage(c, img, fmt.Sprintf("Container image %q, imported on this machine, is used %s", ref, because(c.pullErr)))
	}
	return ok
}

// useFormer falls back to the image that ran before, unless the registry has denied the pull.
func (w *Worker) useFormer(c *container) bool {
	ref := w.spec(c.name).Image
	if denied(c.pullErr) || ref == routing.Image {
		return false
	}
	img, ok := w.formerImage(c)
	if ok {
		w.useImage(c, img,
			fmt.Sprintf("Container image %q, as it ran on this machine before (%s), is used %s", ref, img.PinnedName(), because(c.pullErr)))
	}
	return ok
}

// formerImage returns the image that the container ran last, or else the image that its template ran last.
func (w *Worker) formerImage(c *container) (images.Image, bool) {
	spec := w.spec(c.name)
	if r := cmp.Or(c.current, c.last); r != nil && r.image == spec.Image {
		if img, ok := w.node.Images.Lookup(r.imageID); ok {
			return img, true
		}
	}
	return w.node.Images.Remembered(w.template(spec))
}

// Uses reports whether a container of the sandboxes was created from an image, or has the image as a volume.
func Uses(sandboxes []runtime.Sandbox, img images.Image) bool {
	return slices.ContainsFunc(sandboxes, func(sb runtime.Sandbox) bool {
		return slices.ContainsFunc(sb.Containers, func(c runtime.Container) bool {
			name := c.Labels[labelImageID] // the only label on the containers of the former version
			return c.Labels[labelImageConfig] == img.ID || name == img.ID || slices.Contains(img.RepoDigests, name) ||
				mountsImage(c, img.ID)
		})
	})
}

// pullEnds is how long a pull may continue after its image has appeared on the node. Usually that
// same pull has fetched the image.
const pullEnds = time.Second

// lookForImages ends the wait of containers whose image has appeared on the node, through another
// pod's pull or an import.
func (w *Worker) lookForImages() {
	for _, c := range w.state.pullers() {
		if c.image != nil || !c.pulling && c.pullFail == nil {
			continue
		}
		spec := w.spec(c.name)
		_, came := w.node.Images.Lookup(spec.Image)
		came = came && !c.present
		if !came && c.pullFail != nil { // a private image may since have been imported for all pods
			_, came = w.node.Images.Imported(spec.Image)
		}
		if !came {
			continue
		}
		if c.pulling && c.came.IsZero() {
			c.came = time.Now()
			time.AfterFunc(pullEnds, w.ImagesCame)
		}
		if c.pulling && time.Since(c.came) < pullEnds {
			continue
		}
		if c.pulling {
			c.endPull()
			c.pulling = false
		}
		if c.pullFail != nil {
			c.pullFail.retryAt = time.Time{}
		}
	}
}

// loginVersions identifies the current contents of the pod's pull secrets, and of the cluster's settings and logins.
func (w *Worker) loginVersions() string {
	var b strings.Builder
	secret := func(namespace, name string) {
		if s, ok := w.node.Cluster.Secret(namespace, name); ok {
			fmt.Fprintf(&b, "%s %s %s,", name, s.UID, s.ResourceVersion)
		}
	}
	for _, ref := range w.pod.Spec.ImagePullSecrets {
		secret(w.pod.Namespace, ref.Name)
	}
	secret(settings.LoginsKey.Namespace, settings.LoginsKey.Name)
	if m, ok := w.node.Cluster.ConfigMap(settings.Key.Namespace, settings.Key.Name); ok {
		fmt.Fprintf(&b, "%s %s", m.UID, m.ResourceVersion)
	}
	return b.String()
}

// newLogins retries failed pulls at once if pull secrets or the cluster's settings have changed since.
func (w *Worker) newLogins() {
	for _, c := range w.state.pullers() {
		if c.pullFail != nil && !c.pulling && c.logins != w.loginVersions() {
			c.pullFail.retryAt = time.Time{}
		}
	}
}

// pullSecrets returns the logins in the pod's imagePullSecrets, and messages about the Secrets that cannot be used.
func (w *Worker) pullSecrets() (logins []images.Auth, problems []string) {
	for _, ref := range w.pod.Spec.ImagePullSecrets {
		if ref.Name == "" {
			continue // the API server warned the author
		}
		s, ok := w.node.Cluster.Secret(w.pod.Namespace, ref.Name)
		if !ok {
			problems = append(problems,
				fmt.Sprintf("Unable to retrieve some image pull secrets (%s); attempting to pull the image may not succeed.", ref.Name))
			continue
		}
		auths, err := Logins(s)
		if err != nil {
			problems = append(problems, fmt.Sprintf("Image pull secret %s: %v", ref.Name, err))
		}
		logins = append(logins, auths...)
	}
	return logins, problems
}

// Logins returns the logins for registries in a Secret. With an error, it returns those that are well-formed.
func Logins(s *corev1.Secret) ([]images.Auth, error) {
	config, ok := s.Data[corev1.DockerConfigJsonKey]
	if !ok {
		config = s.Data[corev1.DockerConfigKey]
	}
	return images.ParseLogins(config, string(s.UID))
}
