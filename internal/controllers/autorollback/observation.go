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
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// observation is the input of a decision. It is shared and must not be modified.
type observation struct {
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

// gather completes the observation from o.state.
func (o *observation) gather() error {
	history, err := o.history()
	if err != nil {
		return fmt.Errorf("read the revisions: %w", err)
	}
	o.revisions = map[string]revision{}
	for _, r := range history {
		name := r.object.GetName()
		o.revisions[name] = r
		if o.newest == "" || r.number > o.revisions[o.newest].number {
			o.newest = name
		}
		newer := o.wanted == "" || r.number > o.revisions[o.wanted].number
		if newer && equality.Semantic.DeepEqual(r.template, o.Template) {
			o.wanted = name
		}
	}
	pods, err := store.List[*corev1.Pod](o.state, "pods", o.GetNamespace())
	if err != nil {
		return err
	}
	for _, pod := range pods {
		if podstate.Done(pod) {
			continue
		}
		o.pods = append(o.pods, pod)
		if place, own := o.PlaceOf(pod, o.state.Lookup); own {
			o.own = append(o.own, placedPod{pod, place})
		}
	}
	o.services, err = store.List[*corev1.Service](o.state, "services", o.GetNamespace())
	return err
}

func (o *observation) history() ([]revision, error) {
	var history []revision
	sets, err := store.Owned[*appsv1.ReplicaSet](o.state, o.GetNamespace(), string(o.GetUID()), "replicasets.apps")
	if err != nil {
		return nil, err
	}
	for _, set := range sets {
		number, _ := strconv.ParseInt(set.Annotations["deployment.kubernetes.io/revision"], 10, 64) // 0 is the oldest
		history = append(history, revision{set, number, rollback.ReplicaSetTemplate(set)})
	}
	stored, err := store.Owned[*appsv1.ControllerRevision](o.state, o.GetNamespace(), string(o.GetUID()), "controllerrevisions.apps")
	if err != nil {
		return nil, err
	}
	for _, r := range stored {
		if template, err := rollback.RevisionTemplate(r); err == nil { // no pod can run a revision that cannot be read
			history = append(history, revision{r, r.Revision, template})
		}
	}
	return history, nil
}

// template returns the template of a revision, or nil.
func (o *observation) template(name string) *corev1.PodTemplateSpec {
	return o.revisions[name].template
}

// available counts the workload's available pods that match.
func (o *observation) available(match func(rollback.Place) bool) int {
	n := 0
	for _, pod := range o.own {
		if o.isAvailable(pod) && match(pod.Place) {
			n++
		}
	}
	return n
}

func (o *observation) isAvailable(pod placedPod) bool {
	left, ready := podstate.AvailableIn(pod.Pod, o.MinReadySeconds, o.now)
	return ready && left == 0 && pod.DeletionTimestamp == nil
}

// hasPods reports whether an ordinal has a pod that runs or may still run.
func (o *observation) hasPods(ordinal int) bool {
	for _, pod := range o.own {
		if pod.Ordinal == ordinal {
			return true
		}
	}
	return false
}

// soleRevision returns the revision of all pods, or "" if they differ. Without pods, it returns the newest revision.
func (o *observation) soleRevision() string {
	if len(o.own) == 0 {
		return o.newest
	}
	for _, pod := range o.own {
		if pod.Revision != o.own[0].Revision {
			return ""
		}
	}
	return o.own[0].Revision
}

// elapsed returns the time since t, also if the clock was set back meanwhile.
func (o *observation) elapsed(t time.Time) time.Duration {
	return o.now.Sub(o.dates.Past(string(o.GetUID()), t, o.now))
}

// timestamp returns the present time for a record.
func (o *observation) timestamp() time.Time { return o.now.UTC().Truncate(time.Second) }
