package podworker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/routing"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

const errImagePull = "ErrImagePull"

// findImage uses the image that is on the node, or pulls it in the background.
func (w *Worker) findImage(ctx context.Context, c *container) error {
	spec := w.spec(c.name)
	ref := spec.Image
	if spec.ImagePullPolicy != corev1.PullAlways {
		if img, ok := w.node.Images.Lookup(ref); ok {
			c.image, c.pullFail = &img, nil
			w.event(corev1.EventTypeNormal, "Pulled", fmt.Sprintf("Container image %q already present on machine", ref))
			return nil
		}
	} else if c.unreached != nil && w.useImported(c, ref) {
		return nil
	}
	if spec.ImagePullPolicy == corev1.PullNever && ref != routing.Image { // that image is made without a registry
		message := fmt.Sprintf("Container image %q is not present with pull policy of Never", ref)
		c.pullFail = worse(c.pullFail, "ErrImageNeverPull", message, firstBackOff, lastBackOff)
		w.event(corev1.EventTypeWarning, "ErrImageNeverPull", message)
		w.event(corev1.EventTypeWarning, "Failed", "Error: ErrImageNeverPull")
		return nil
	}
	auths := w.pullSecrets(ref)
	c.pulling, c.came, c.logins = true, time.Time{}, w.loginVersions()
	_, c.present = w.node.Images.Lookup(ref)
	ctx, c.endPull = context.WithCancel(ctx)
	w.event(corev1.EventTypeNormal, "Pulling", fmt.Sprintf("Pulling image %q", ref))
	began := time.Now()
	w.background(ctx, func(ctx context.Context) func(*Worker) {
		img, err := w.node.Images.Pull(ctx, ref, auths...)
		return func(w *Worker) { w.pulled(c, ref, time.Since(began), img, err) }
	})
	return nil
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
	if err == nil {
		c.image, c.pullFail, c.unreached = &img, nil, nil
		took = took.Round(time.Millisecond)
		w.event(corev1.EventTypeNormal, "Pulled",
			fmt.Sprintf("Successfully pulled image %q in %s (%s including waiting). Image size: %d bytes.", ref, took, took, img.Size))
		return
	}
	c.unreached = nil
	if errors.Is(err, apierr.ErrUnavailable) || errors.Is(err, apierr.ErrTimeout) {
		c.unreached = err
		if w.spec(c.name).ImagePullPolicy == corev1.PullAlways && w.useImported(c, ref) {
			return
		}
	}
	_, c.present = w.node.Images.Lookup(ref)
	reason := errImagePull
	if errors.Is(err, images.ErrInvalidName) {
		reason = "InvalidImageName"
	}
	c.pullFail = worse(c.pullFail, reason, err.Error(), firstBackOff, lastBackOff)
	w.event(corev1.EventTypeWarning, "Failed", fmt.Sprintf("Failed to pull image %q: %v", ref, err))
	w.event(corev1.EventTypeWarning, "Failed", "Error: "+reason)
}

// useImported falls back to an imported image of the same name when the registry does not answer.
func (w *Worker) useImported(c *container, ref string) bool {
	img, ok := w.node.Images.Imported(ref)
	if !ok {
		return false
	}
	w.event(corev1.EventTypeNormal, "Pulled",
		fmt.Sprintf("Container image %q, imported on this machine, is used because its registry cannot be reached: %v", ref, c.unreached))
	c.image, c.pullFail, c.unreached = &img, nil, nil
	return true
}

// Uses reports whether a container of the sandboxes was created from an image.
func Uses(sandboxes []runtime.Sandbox, img images.Image) bool {
	return slices.ContainsFunc(sandboxes, func(sb runtime.Sandbox) bool {
		return slices.ContainsFunc(sb.Containers, func(c runtime.Container) bool {
			name := c.Labels[labelImageID] // the only label on the containers of the former version
			return c.Labels[labelImageConfig] == img.ID || name == img.ID || slices.Contains(img.RepoDigests, name)
		})
	})
}

// pullEnds is how long a pull may continue after its image has appeared on the node. Usually that
// same pull has fetched the image.
const pullEnds = time.Second

// lookForImages ends the wait of containers whose image has appeared on the node, through another
// pod's pull or an import.
func (w *Worker) lookForImages() {
	for _, spec := range everyContainer(w.pod) {
		c := w.state.containers[spec.Name]
		if c.image != nil || !c.pulling && c.pullFail == nil {
			continue
		}
		_, came := w.node.Images.Lookup(spec.Image)
		came = came && !c.present
		if !came && c.unreached != nil { // a private image may since have been imported for all pods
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

// loginVersions identifies the current contents of the pod's pull secrets.
func (w *Worker) loginVersions() string {
	var b strings.Builder
	for _, ref := range w.pod.Spec.ImagePullSecrets {
		if s, ok := w.node.Cluster.Secret(w.pod.Namespace, ref.Name); ok {
			fmt.Fprintf(&b, "%s %s %s,", ref.Name, s.UID, s.ResourceVersion)
		}
	}
	return b.String()
}

// newLogins retries failed pulls at once if pull secrets have been added or changed since.
func (w *Worker) newLogins() {
	if len(w.pod.Spec.ImagePullSecrets) == 0 {
		return
	}
	now := w.loginVersions()
	for _, c := range w.state.containers {
		if c.pullFail != nil && !c.pulling && c.logins != now {
			c.pullFail.retryAt = time.Time{}
		}
	}
}

// pullSecrets returns the credentials for the image's registry from the pod's imagePullSecrets;
// credentials for other registries are not passed on.
func (w *Worker) pullSecrets(image string) []images.Auth {
	var out []images.Auth
	for _, ref := range w.pod.Spec.ImagePullSecrets {
		if ref.Name == "" {
			continue // the API server warned the author
		}
		s, ok := w.node.Cluster.Secret(w.pod.Namespace, ref.Name)
		if !ok {
			w.event(corev1.EventTypeWarning, "FailedToRetrieveImagePullSecret",
				fmt.Sprintf("Unable to retrieve some image pull secrets (%s); attempting to pull the image may not succeed.", ref.Name))
			continue
		}
		config, ok := s.Data[corev1.DockerConfigJsonKey]
		if !ok {
			config = s.Data[corev1.DockerConfigKey]
		}
		auths, err := images.Credentials(config, image)
		if err != nil {
			w.event(corev1.EventTypeWarning, "FailedToRetrieveImagePullSecret", fmt.Sprintf("Image pull secret %s: %v", ref.Name, err))
			continue
		}
		out = append(out, auths...)
	}
	return out
}
