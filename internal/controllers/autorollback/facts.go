package autorollback

import (
	"fmt"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/reconcile/workload"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// facts is the input of a decision. It is shared and must not be modified.
type facts struct {
	rollback.Workload
	state *store.Snapshot
	now   time.Time
	dates *wallclock.Dates
	// rewound is the revision of the latest restore, recovery or takeover, or 0.
	rewound uint64
	// id is random. It names a new update, or new snapshots.
	id string

	// revisions has the workload's history, by name.
	revisions map[string]revision
	// wanted is the revision of the template, or "" if the workload's controller has not created the revision yet.
	wanted string
	// newest is the revision that was rolled out last, or "".
	newest string

	// pods are the unfinished pods of the namespace, and own are those of the workload.
	pods     []*corev1.Pod
	own      []placedPod
	services []*corev1.Service

	// checkSnapshot returns why the API would refuse a snapshot of a claim. It changes nothing.
	checkSnapshot func(claim string) error
}

// revision is a ReplicaSet or a ControllerRevision.
type revision struct {
	object   metav1.Object
	number   int64
	template *corev1.PodTemplateSpec
}

type placedPod struct {
	*corev1.Pod
	rollback.Place
}

// gather completes the facts from f.state.
func (f *facts) gather() error {
	history, err := f.history()
	if err != nil {
		return fmt.Errorf("read the revisions: %w", err)
	}
	f.revisions = map[string]revision{}
	for _, r := range history {
		name := r.object.GetName()
		f.revisions[name] = r
		if f.newest == "" || r.number > f.revisions[f.newest].number {
			f.newest = name
		}
		newer := f.wanted == "" || r.number > f.revisions[f.wanted].number
		if newer && equality.Semantic.DeepEqual(r.template, f.Template) {
			f.wanted = name
		}
	}
	pods, err := store.List[*corev1.Pod](f.state, "pods", f.GetNamespace())
	if err != nil {
		return err
	}
	for _, pod := range pods {
		if podstate.Done(pod) {
			continue
		}
		f.pods = append(f.pods, pod)
		if place, own := f.PlaceOf(pod, f.state.Lookup); own {
			f.own = append(f.own, placedPod{pod, place})
		}
	}
	f.services, err = store.List[*corev1.Service](f.state, "services", f.GetNamespace())
	return err
}

func (f *facts) history() ([]revision, error) {
	var history []revision
	sets, err := store.Owned[*appsv1.ReplicaSet](f.state, f.GetNamespace(), string(f.GetUID()), "replicasets.apps")
	if err != nil {
		return nil, err
	}
	for _, set := range sets {
		template := set.Spec.Template.DeepCopy()
		delete(template.Labels, appsv1.DefaultDeploymentUniqueLabelKey)
		number, _ := strconv.ParseInt(set.Annotations["deployment.kubernetes.io/revision"], 10, 64) // 0 is the oldest
		history = append(history, revision{set, number, template})
	}
	stored, err := store.Owned[*appsv1.ControllerRevision](f.state, f.GetNamespace(), string(f.GetUID()), "controllerrevisions.apps")
	if err != nil {
		return nil, err
	}
	for _, r := range stored {
		if template, err := workload.Template(r); err == nil { // no pod can run a revision that cannot be read
			history = append(history, revision{r, r.Revision, template})
		}
	}
	return history, nil
}

// template returns the template of a revision, or nil.
func (f *facts) template(name string) *corev1.PodTemplateSpec { return f.revisions[name].template }

// available counts the workload's available pods that match.
func (f *facts) available(match func(rollback.Place) bool) int {
	n := 0
	for _, pod := range f.own {
		left, ready := podstate.AvailableIn(pod.Pod, f.MinReadySeconds, f.now)
		available := ready && left == 0 && pod.DeletionTimestamp == nil
		if available && match(pod.Place) {
			n++
		}
	}
	return n
}

// hasPods reports whether an ordinal has a pod that runs or may still run.
func (f *facts) hasPods(ordinal int) bool {
	for _, pod := range f.own {
		if pod.Ordinal == ordinal {
			return true
		}
	}
	return false
}

// soleRevision returns the revision of all pods, or "" if they differ. Without pods, it returns the newest revision.
func (f *facts) soleRevision() string {
	if len(f.own) == 0 {
		return f.newest
	}
	for _, pod := range f.own {
		if pod.Revision != f.own[0].Revision {
			return ""
		}
	}
	return f.own[0].Revision
}

// elapsed returns the time since t, also if the clock was set back meanwhile.
func (f *facts) elapsed(t time.Time) time.Duration {
	return f.now.Sub(f.dates.Past(string(f.GetUID()), t, f.now))
}

// timestamp returns the present time for a record.
func (f *facts) timestamp() time.Time { return f.now.UTC().Truncate(time.Second) }
