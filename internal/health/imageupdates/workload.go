package imageupdates

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/distribution/reference"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/autoupdate"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/cluster/savedobjects"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	deployments  = "deployments.apps"
	statefulSets = "statefulsets.apps"
	daemonSets   = "daemonsets.apps"
	cronJobs     = "cronjobs.batch"
	jobs         = "jobs.batch"
	replicaSets  = "replicasets.apps"
)

// resources lists the kinds of workloads that are checked.
var resources = []string{deployments, statefulSets, daemonSets, cronJobs, jobs}

const (
	// maxContainers limits the containers of a workload that are checked, and so the size of its record.
	maxContainers = 32
	// maxImageBytes limits the name of an image, whose syntax allows a registry of any length. A record that is too large for the
	// store would stop the checks and updates of all namespaces.
	maxImageBytes = 1024
	// maxPullSecrets and maxCredentialBytes limit the pull secrets that a request carries.
	maxPullSecrets     = 100
	maxCredentialBytes = 256 << 10
)

// workload is an object with a pod template, and the snapshot that it comes from.
type workload struct {
	api.Object
	key  api.Key
	kind string
	spec *corev1.PodSpec
	snap *store.Snapshot
}

// workloadAt returns nil if the workload does not exist or is being deleted.
func workloadAt(snap *store.Snapshot, key api.Key) *workload {
	obj := snap.Lookup(key)
	if obj == nil || obj.GetDeletionTimestamp() != nil {
		return nil
	}
	kind, spec := templateOf(obj)
	if spec == nil {
		return nil
	}
	return &workload{Object: obj, key: key, kind: kind, spec: spec, snap: snap}
}

// templateOf returns the kind and the pod spec of a workload.
func templateOf(obj api.Object) (string, *corev1.PodSpec) {
	switch o := obj.(type) {
	case *appsv1.Deployment:
		return "Deployment", &o.Spec.Template.Spec
	case *appsv1.StatefulSet:
		return "StatefulSet", &o.Spec.Template.Spec
	case *appsv1.DaemonSet:
		return "DaemonSet", &o.Spec.Template.Spec
	case *batchv1.Job:
		if o.Labels[projects.ProjectLabel] == "" { // only a Compose service runs its Job again
			return "", nil
		}
		return "Job", &o.Spec.Template.Spec
	case *batchv1.CronJob:
		return "CronJob", &o.Spec.JobTemplate.Spec.Template.Spec
	default:
		return "", nil
	}
}

// workloads returns the selected workloads of a namespace, or of all, ordered by namespace. It decodes no others.
func workloads(snap *store.Snapshot, namespace string, selected func(*api.Record) bool) []*workload {
	var all []*workload
	for _, resource := range resources {
		for r := range snap.Scan(resource, namespace, api.Key{}) {
			if !selected(r) {
				continue
			}
			if w := workloadAt(snap, r.Key); w != nil {
				all = append(all, w)
			}
		}
	}
	return byNamespace(all)
}

// byNamespace sorts workloads, and returns them.
func byNamespace(list []*workload) []*workload {
	slices.SortStableFunc(list, func(a, b *workload) int { return strings.Compare(a.key.Namespace, b.key.Namespace) })
	return list
}

// optedIn returns the workloads that ask for automatic updates.
func optedIn(snap *store.Snapshot) []*workload {
	return slices.DeleteFunc(workloads(snap, "", mayOptIn), func(w *workload) bool { return !autoupdate.Requested(w) })
}

// mayOptIn reports whether a record, which may be nil, has the annotation's name anywhere.
func mayOptIn(r *api.Record) bool {
	return r != nil && bytes.Contains(r.Bytes, []byte(autoupdate.Follow))
}

// image is the name of an image with a tag.
type image struct {
	text        string // as the template has it
	registry    string
	repository  string // complete, with the registry
	tag, digest string
}

// parseImage returns false for an invalid name, and for a name that has only a digest.
func parseImage(text string) (image, bool) {
	if len(text) > maxImageBytes {
		return image{}, false
	}
	named, err := reference.ParseNormalizedNamed(text)
	if err != nil {
		return image{}, false
	}
	i := image{text: text, registry: reference.Domain(named), repository: named.Name()}
	if tagged, ok := reference.TagNameOnly(named).(reference.Tagged); ok {
		i.tag = tagged.Tag()
	}
	if digested, ok := named.(reference.Digested); ok {
		i.digest = digested.Digest().String()
	}
	return i, i.tag != ""
}

// with returns the name with another digest, and with the repository as the user has written it.
func (i image) with(digest string) string {
	name, _, _ := strings.Cut(i.text, "@")
	return strings.TrimSuffix(name, ":"+i.tag) + ":" + i.tag + "@" + digest
}

// container is a container whose image can have a successor.
type container struct {
	name   string
	image  image
	policy corev1.PullPolicy
	// pinned means that the template stays with its image when the tag moves.
	pinned bool
}

func (w *workload) containers() []container {
	var all []container
	parsed := 0 // also invalid names count, because parsing is slow
	pins := projects.PinsOf(savedobjects.TemplateOf(w.Object).Annotations)
	for _, c := range slices.Concat(w.spec.Containers, w.spec.InitContainers) {
		if c.ImagePullPolicy == corev1.PullNever || c.Image == routing.Image {
			continue
		}
		parsed++
		if parsed > maxContainers {
			break
		}
		if i, ok := parseImage(c.Image); ok {
			pinned := i.digest != "" || pins[c.Image].ID != ""
			all = append(all, container{name: c.Name, image: i, policy: c.ImagePullPolicy, pinned: pinned})
		}
	}
	return all
}

// fingerprint changes with the images and the annotations that a check depends on.
func (w *workload) fingerprint() string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %v", w.GetAnnotations()[autoupdate.Follow], w.containers()))
	return fmt.Sprintf("%x", sum[:8])
}

// maxOwners limits the owners of a workload's revisions and pods, which usually have one. An object that named all owners of its
// namespace would be processed once for each of them.
const maxOwners = 2

// ownedBy returns the records of a resource that the workload, or one of its dependents, owns.
func (w *workload) ownedBy(uid, resource string) iter.Seq[*api.Record] {
	return func(yield func(*api.Record) bool) {
		for r := range w.snap.OwnedBy(w.key.Namespace, uid, resource) {
			if len(r.Index.Owners) <= maxOwners && !yield(r) {
				return
			}
		}
	}
}

// pods returns the workload's pods that have a node.
func (w *workload) pods() []*corev1.Pod {
	owners := []string{string(w.GetUID())}
	for _, resource := range []string{replicaSets, jobs} {
		for r := range w.ownedBy(string(w.GetUID()), resource) {
			owners = append(owners, r.UID)
		}
	}
	var pods []*corev1.Pod
	for _, uid := range owners {
		for r := range w.ownedBy(uid, "pods") {
			if pod, ok := w.snap.Lookup(r.Key).(*corev1.Pod); ok && pod.Spec.NodeName != "" {
				pods = append(pods, pod)
			}
		}
	}
	// The older Jobs of a CronJob say nothing about the next.
	if w.key.Resource == cronJobs && len(pods) > 0 {
		byAge := func(a, b *corev1.Pod) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) }
		return []*corev1.Pod{slices.MaxFunc(pods, byAge)}
	}
	return pods
}

// imageID returns the imageID of a container in a pod. It returns "" if the pod has another image, or has not started.
func imageID(pod *corev1.Pod, name, image string) string {
	same := func(c corev1.Container) bool { return c.Name == name && c.Image == image }
	if !slices.ContainsFunc(pod.Spec.Containers, same) && !slices.ContainsFunc(pod.Spec.InitContainers, same) {
		return ""
	}
	for _, status := range slices.Concat(pod.Status.ContainerStatuses, pod.Status.InitContainerStatuses) {
		if status.Name == name {
			return status.ImageID
		}
	}
	return ""
}

// credentials are the pull secrets of a workload.
type credentials struct {
	// id names the Secrets with their namespace, so no two namespaces have the same id. It is empty without Secrets.
	id      string
	names   []corev1.LocalObjectReference
	configs [][]byte
}

// areKnownTo reports whether a pod's node may read all the Secrets anyway.
func (c credentials) areKnownTo(pod *corev1.Pod) bool {
	named := pod.Spec.ImagePullSecrets[:min(len(pod.Spec.ImagePullSecrets), maxPullSecrets)]
	isNew := func(name corev1.LocalObjectReference) bool {
		return !slices.Contains(named, name)
	}
	return !slices.ContainsFunc(c.names, isNew)
}

// credentials returns the pull secrets that a new pod would get. If the template names none, the service account's secrets apply.
func (w *workload) credentials() credentials {
	inNamespace := func(resource, name string) api.Object {
		return w.snap.Lookup(api.Key{Resource: resource, Namespace: w.key.Namespace, Name: name})
	}
	names := w.spec.ImagePullSecrets
	account, exists := inNamespace("serviceaccounts", cmp.Or(w.spec.ServiceAccountName, "default")).(*corev1.ServiceAccount)
	if exists && len(names) == 0 {
		names = account.ImagePullSecrets
	}
	var c credentials
	size := 0
	for _, name := range names[:min(len(names), maxPullSecrets)] {
		secret, exists := inNamespace("secrets", name.Name).(*corev1.Secret)
		if !exists {
			continue
		}
		config, has := secret.Data[corev1.DockerConfigJsonKey]
		if !has {
			config = secret.Data[corev1.DockerConfigKey]
		}
		size += len(config)
		if len(config) > 0 && size <= maxCredentialBytes {
			c.id += w.key.Namespace + "/" + name.Name + " "
			c.names = append(c.names, name)
			c.configs = append(c.configs, config)
		}
	}
	return c
}
