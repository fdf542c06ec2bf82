package walk

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// app is an application of testdata/apps, and what the walk knows of it. Its name is that of its namespace.
type app struct {
	name string
	// file has the manifests, or is a Compose file.
	file string
	// workload is empty for a Compose project.
	workload string
	// rollsBack means that the workload has the annotation auto-rollback: data.
	rollsBack bool
	// reapplied means that a loop applies the file again and again.
	reapplied bool
	writers   []*writer

	mu sync.Mutex
	// version is that of the file. It only grows.
	version int
	// brokenVersions has the versions that exit after their start.
	brokenVersions []int
	// exports has the last exported archive of each claim.
	exports map[string]string
	// names counts the names of snapshots and archives.
	names int
	// snapshots has the directories of the snapshots on their nodes, by the names of the VolumeSnapshots.
	snapshots map[string]string
	promises  []promise
	// saved is the moment to which restore-all returns, or nil.
	saved *savedMoment
	// checked is when the last check of the data began.
	checked time.Time
	// refusedSizes has the request of each claim whose failed growth has been checked.
	refusedSizes map[string]int64
	// retired means that a known failure has broken the application, so the walk ignores it.
	retired bool
}

const bystander = "bystander"

func newApps() []*app {
	apps := []*app{
		{name: "shop", file: "shop.yaml", workload: "deployment/shop", rollsBack: true, writers: []*writer{
			{name: "shop", claims: []string{"orders", "photos"}},
		}},
		{name: "db", file: "db.yaml", workload: "statefulset/db", rollsBack: true, writers: []*writer{
			{name: "db-0", claims: []string{"data-db-0"}},
			{name: "db-1", claims: []string{"data-db-1"}},
		}},
		{name: "notes", file: "notes/compose.yaml", writers: []*writer{
			{name: "index", claims: []string{"words"}},
			{name: "editor", claims: []string{"files"}},
		}},
		{name: "wiki", file: "wiki.yaml", workload: "deployment/wiki", reapplied: true, writers: []*writer{
			{name: "wiki", claims: []string{"pages"}},
		}},
		{name: album, file: "album.yaml", workload: "deployment/album", writers: []*writer{
			{name: album, claims: []string{"tags", "thumbs"}, hasDirectory: true},
		}},
		{name: bystander, file: "bystander.yaml", workload: "deployment/bystander", writers: []*writer{
			{name: bystander, claims: []string{"letters"}},
		}},
	}
	for _, a := range apps {
		a.version = 1
		a.exports = map[string]string{}
		a.snapshots = map[string]string{}
		a.refusedSizes = map[string]int64{}
	}
	return apps
}

func (a *app) isCompose() bool { return a.workload == "" }

func (a *app) claims() (all []string) {
	for _, w := range a.writers {
		all = append(all, w.claims...)
	}
	return all
}

// data returns the claims and the directory.
func (a *app) data() (all []string) {
	for _, w := range a.writers {
		all = append(all, w.data()...)
	}
	return all
}

// isBroken reports whether a version exits after its start.
func (a *app) isBroken(version int) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Contains(a.brokenVersions, version)
}

// hasBrokenFile reports whether the version in the application's file exits after its start.
func (a *app) hasBrokenFile() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Contains(a.brokenVersions, a.version)
}

// workloadOf returns the workload that uses a claim, as KIND/NAME.
func (a *app) workloadOf(claim string) string {
	if a.isCompose() {
		return "deployment/" + a.writerOf(claim).name
	}
	return a.workload
}

// imageTags is the number of names that the applications' image has. Wherry tells versions apart by their images.
const imageTags = 32

func imageOf(version int) string { return fmt.Sprint("example.test/writer:", version%imageTags) }

// replicas returns the number of pods of each workload.
func (a *app) replicas() int {
	if a.isCompose() {
		return 1
	}
	return len(a.writers)
}

// newName returns a name that the application has not used yet.
func (a *app) newName(prefix string) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.names++
	return fmt.Sprintf("%s-%d", prefix, a.names)
}

// view has the objects of an application.
type view struct {
	// terminating means that the namespace or a workload is being deleted.
	terminating bool
	// fenced means that a directory is being restored.
	fenced    bool
	workloads []workload
	ingresses int
	services  int
	pods      []corev1.Pod
	claims    []corev1.PersistentVolumeClaim
	volumes   []corev1.PersistentVolume
}

// workload is a Deployment or a StatefulSet.
type workload struct {
	replicas int
	version  int
	broken   bool
	// hasDigest means that an automatic update has chosen the image.
	hasDigest bool
	// node is the node that the template selects, if any.
	node string
	// stale means that the controller has not seen the last change yet.
	stale bool
}

func (v *view) addWorkload(m metav1.ObjectMeta, replicas *int32, template corev1.PodSpec, observed int64) {
	number, broken := strings.CutSuffix(strings.TrimPrefix(template.Containers[0].Args[1], "version-"), "-broken")
	version, _ := strconv.Atoi(number) // the walk has written the argument
	v.terminating = v.terminating || m.DeletionTimestamp != nil
	v.workloads = append(v.workloads, workload{
		replicas:  int(ptr.Deref(replicas, 1)),
		version:   version,
		broken:    broken,
		hasDigest: strings.Contains(template.Containers[0].Image, "@"),
		node:      template.NodeSelector[corev1.LabelHostname],
		stale:     observed != m.Generation,
	})
}

// look reads the objects of an application.
func (a *app) look(ctx context.Context, kube kubernetes.Interface) (*view, error) {
	var all metav1.ListOptions
	core := kube.CoreV1()
	namespaces, err1 := core.Namespaces().List(ctx, metav1.ListOptions{FieldSelector: "metadata.name=" + a.name})
	deployments, err2 := kube.AppsV1().Deployments(a.name).List(ctx, all)
	sets, err3 := kube.AppsV1().StatefulSets(a.name).List(ctx, all)
	ingresses, err4 := kube.NetworkingV1().Ingresses(a.name).List(ctx, all)
	services, err5 := core.Services(a.name).List(ctx, all)
	claimList, err6 := core.PersistentVolumeClaims(a.name).List(ctx, all)
	volumes, err7 := core.PersistentVolumes().List(ctx, all)
	pods, err8 := core.Pods(a.name).List(ctx, all)
	if err := errors.Join(err1, err2, err3, err4, err5, err6, err7, err8); err != nil {
		return nil, err
	}
	v := &view{
		terminating: len(namespaces.Items) > 0 && namespaces.Items[0].DeletionTimestamp != nil,
		fenced:      len(namespaces.Items) > 0 && namespaces.Items[0].Annotations[hostdirs.FenceAnnotation] != "",
		services:    len(services.Items),
		pods:        pods.Items,
		claims:      claimList.Items,
	}
	for _, i := range ingresses.Items {
		if !strings.HasSuffix(i.Spec.Rules[0].Host, homeDomain) { // the writers do not use these names
			v.ingresses++
		}
	}
	for _, d := range deployments.Items {
		v.addWorkload(d.ObjectMeta, d.Spec.Replicas, d.Spec.Template.Spec, d.Status.ObservedGeneration)
	}
	for _, s := range sets.Items {
		v.addWorkload(s.ObjectMeta, s.Spec.Replicas, s.Spec.Template.Spec, s.Status.ObservedGeneration)
	}
	for _, pv := range volumes.Items {
		if pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.Namespace == a.name {
			v.volumes = append(v.volumes, pv)
		}
	}
	return v, nil
}

// claim returns the claim with a name, or nil.
func (v *view) claim(name string) *corev1.PersistentVolumeClaim {
	i := slices.IndexFunc(v.claims, func(c corev1.PersistentVolumeClaim) bool { return c.Name == name })
	if i < 0 {
		return nil
	}
	return &v.claims[i]
}

// volume returns the volume of the claim with a name, or nil.
func (v *view) volume(claim string) *corev1.PersistentVolume {
	c := v.claim(claim)
	for i := range v.volumes {
		if c != nil && v.volumes[i].Spec.ClaimRef.UID == c.UID {
			return &v.volumes[i]
		}
	}
	return nil
}

// node returns the node of a claim's volume, or "".
func (v *view) node(claim string) string {
	if pv := v.volume(claim); pv != nil {
		return claims.LocalNode(pv)
	}
	return ""
}

// placement describes the volume of each claim. It changes whenever a claim is moved or gets other data.
func (v *view) placement() (lines []string) {
	for _, pv := range v.volumes {
		lines = append(lines, fmt.Sprintf("claim %s has volume %s (%s) on %s, after the transfer %q",
			pv.Spec.ClaimRef.Name, pv.Name, pv.UID, claims.LocalNode(&pv), claims.TransferOf(&pv).ID))
	}
	return lines
}

// fingerprint describes what a refused command must not change.
func (v *view) fingerprint() []string {
	lines := v.placement()
	for _, c := range v.claims {
		lines = append(lines, fmt.Sprintf("claim %s (%s) requests %v; deleted: %v",
			c.Name, c.UID, c.Spec.Resources.Requests.Storage(), c.DeletionTimestamp))
	}
	for _, w := range v.workloads {
		lines = append(lines, fmt.Sprintf("a workload has %d replicas of version %d", w.replicas, w.version))
	}
	for _, p := range v.pods {
		lines = append(lines, fmt.Sprintf("pod %s (%s); deleted: %v", p.Name, p.UID, p.DeletionTimestamp))
	}
	return lines
}

// transfers returns the last transfer of each volume by its ID.
func (v *view) transfers() map[string]claims.Transfer {
	all := map[string]claims.Transfer{}
	for i := range v.volumes {
		if t := claims.TransferOf(&v.volumes[i]); t.ID != "" {
			all[t.ID] = t
		}
	}
	return all
}

// isComplete reports whether the application has all objects of its file, apart from the claims.
func (v *view) isComplete(a *app) bool {
	workloads := 1
	services := len(a.writers)
	if a.isCompose() {
		workloads = len(a.writers)
		services *= 2 // one for the name, and one for the Ingress
	}
	return len(v.workloads) == workloads && v.ingresses == len(a.writers) && v.services >= services
}
