package imageupdates

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/autoupdate"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/safejson"
	"github.com/wherry-project/wherry/internal/cluster/manifests"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// managedByLabel is the label by which Kubernetes recommends that programs mark their objects.
const managedByLabel = "app.kubernetes.io/managed-by"

// manager names the program that owns the workload, or returns "". Such a program would undo an update, and so
// start the old version on the new version's data.
func (w *workload) manager() string {
	switch tool := problems.ManagerOf(w.snap, w.key); {
	case tool != "":
		return tool
	case w.GetLabels()[projects.ProjectLabel] != "":
		return byCompose
	case w.GetAnnotations()[manifests.MemberAnnotation] != "":
		return "the manifest folder"
	default:
		return w.GetLabels()[managedByLabel]
	}
}

// obstacle says why Wherry must not change a workload that has opted in, or returns "".
func (w *workload) obstacle() string {
	if manager := w.manager(); manager != "" && !w.isService() {
		return "it is managed by " + manager + ", so make the change there"
	}
	protected, ok := rollback.Of(w.Object)
	if !ok {
		return "only a Deployment or a StatefulSet can be rolled back automatically"
	}
	if _, errs := autoupdate.Of(w); len(errs) > 0 {
		return clip(errs[0].Error())
	}
	services, err := store.List[*corev1.Service](w.snap, "services", w.key.Namespace)
	if err != nil {
		return "the Services of its namespace cannot be read"
	}
	// A service of a Compose project gets its protection with each update.
	if reason := protected.Unprotected(w.snap.Lookup, services); reason != "" && !w.isService() {
		return "a failed update would not be rolled back: " + reason
	}
	switch rollout := protected.Rollout(); {
	case protected.Paused:
		return "its rollout is paused"
	case protected.Replicas == 0:
		return "it is stopped or scaled to zero, so nothing would test the new image"
	case rollout == rollback.InProgress:
		return "its last rollout has not ended"
	case rollout == rollback.Failed:
		return "its last rollout has failed"
	case w.available() < protected.Replicas:
		return "not all of its containers are healthy"
	default:
		return ""
	}
}

// available returns the number of available pods of a Deployment or StatefulSet.
func (w *workload) available() int {
	switch o := w.Object.(type) {
	case *appsv1.Deployment:
		return int(o.Status.AvailableReplicas)
	case *appsv1.StatefulSet:
		return int(o.Status.AvailableReplicas)
	default:
		return 0
	}
}

// history returns the images in the workload's revisions. A successor of the present image that is among them
// has been rolled back, whoever had set it.
func (w *workload) history() []string {
	var images []string
	add := func(t *corev1.PodTemplateSpec) {
		pins := projects.PinsOf(t.Annotations)
		for _, c := range slices.Concat(t.Spec.Containers, t.Spec.InitContainers) {
			images = append(images, pins[c.Image].Reference(c.Image))
		}
	}
	for _, resource := range []string{replicaSets, "controllerrevisions.apps"} {
		for r := range w.ownedBy(string(w.GetUID()), resource) {
			switch revision := w.snap.Lookup(r.Key).(type) {
			case *appsv1.ReplicaSet:
				add(&revision.Spec.Template)
			case *appsv1.ControllerRevision:
				var set appsv1.StatefulSet
				if safejson.Unmarshal(revision.Data.Raw, &set) == nil {
					add(&set.Spec.Template)
				}
			}
		}
	}
	return images
}

// tried has images that a workload has had.
type tried []string

// has reports whether an image with a digest was tried, from any repository.
func (t tried) has(digest string) bool {
	suffix := "@" + digest
	return slices.ContainsFunc(t, func(text string) bool { return strings.HasSuffix(text, suffix) })
}

// target is the next image of a container. The tag stays.
type target struct {
	container
	digest string
	// reporter is the node that has reported the digest.
	reporter string
}

// plan is the next automatic change of a workload.
type plan struct {
	targets []target
	// pins means that the targets are the running images, named by their digests. The update follows.
	pins bool
	// held says for each container whose tag has moved why it gets no update.
	held map[string]string
}

// planUpdate returns the plan for a workload that has opted in. It ignores the window.
func planUpdate(w *workload, r result) plan {
	p := plan{held: map[string]string{}}
	old := tried(slices.Concat(r.Tried, w.history()))
	obstacle := cmp.Or(w.obstacle(), r.Postponed)
	var pins []target
	for _, c := range w.containers() {
		i := slices.IndexFunc(r.Findings, func(f finding) bool { return f.Container == c.name && f.Image == c.image.text })
		if i < 0 {
			continue
		}
		f := r.Findings[i]
		obstacle = cmp.Or(obstacle, rollbackObstacle(c, f, r.Tried))
		if f.Moved == nil {
			continue
		}
		if !c.pinned {
			pins = append(pins, target{container: c, digest: f.Moved.From, reporter: f.Moved.Reporter})
		}
		if old.has(f.Moved.To) {
			p.held[c.name] = "the new digest of " + c.image.tag + " was rolled back, and is not tried again"
		} else {
			p.targets = append(p.targets, target{container: c, digest: f.Moved.To, reporter: f.Moved.Reporter})
		}
	}
	switch {
	case obstacle != "":
		p.targets = nil
		for _, f := range r.Findings {
			if f.Moved != nil {
				p.held[f.Container] = obstacle
			}
		}
	case len(p.targets) > 0 && len(pins) > 0:
		// A rollback restores the template. With a tag that has moved, that would not restore the image.
		p.targets = pins
		p.pins = true
	}
	return p
}

// rollbackObstacle says why a rollback might not restore the running image of a container, or returns "".
func rollbackObstacle(c container, f finding, set []string) string {
	const remedy = "; add the running image's digest to its name"
	switch {
	case c.pinned:
		return ""
	case f.Failure != "":
		return fmt.Sprintf("the tag of container %s could not be checked, so a rollback might not find the old image", c.name)
	case f.Moved == nil:
		return ""
	case f.Moved.From == "":
		return fmt.Sprintf("the tag of container %s has moved, and the old digest is unknown", c.name) + remedy
	case slices.Contains(set, c.image.with(f.Moved.From)):
		return fmt.Sprintf("the tag of container %s has moved, and its pinning was undone", c.name) + remedy
	default:
		return ""
	}
}

// withImages returns a copy of the workload's object in which containers, by name, have other images.
func (w *workload) withImages(images map[string]string) api.Object {
	next := w.DeepCopyObject().(api.Object)
	_, spec := templateOf(next)
	for _, list := range [][]corev1.Container{spec.Containers, spec.InitContainers} {
		for i := range list {
			list[i].Image = cmp.Or(images[list[i].Name], list[i].Image)
		}
	}
	return next
}
