package statefulset

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/wherry-project/wherry/internal/reconcile/owner"
)

var epoch = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

type option func(*appsv1.StatefulSet)

// web returns a StatefulSet with changes applied.
func web(replicas int32, options ...option) *appsv1.StatefulSet {
	keep, all := int32(2), int32(0)
	set := &appsv1.StatefulSet{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "set", Generation: 7},
		Spec: appsv1.StatefulSetSpec{
			Replicas: &replicas, RevisionHistoryLimit: &keep, ServiceName: "members", PodManagementPolicy: appsv1.OrderedReadyPodManagement,
			Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}},
			Template: *template("b"),
			UpdateStrategy: appsv1.StatefulSetUpdateStrategy{Type: appsv1.RollingUpdateStatefulSetStrategyType,
				RollingUpdate: &appsv1.RollingUpdateStatefulSetStrategy{Partition: &all}},
		},
	}
	for _, o := range options {
		o(set)
	}
	return set
}

func template(image string) *corev1.PodTemplateSpec {
	return &corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": "web"}},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: image}}},
	}
}

func parallel(s *appsv1.StatefulSet) { s.Spec.PodManagementPolicy = appsv1.ParallelPodManagement }
func from(n int32) option {
	return func(s *appsv1.StatefulSet) { s.Spec.Ordinals = &appsv1.StatefulSetOrdinals{Start: n} }
}
func minReady(n int32) option { return func(s *appsv1.StatefulSet) { s.Spec.MinReadySeconds = n } }
func partition(n int32) option {
	return func(s *appsv1.StatefulSet) { s.Spec.UpdateStrategy.RollingUpdate.Partition = &n }
}
func maxUnavailable(n string) option {
	v := intstr.Parse(n)
	return func(s *appsv1.StatefulSet) { s.Spec.UpdateStrategy.RollingUpdate.MaxUnavailable = &v }
}
func onDelete(s *appsv1.StatefulSet) {
	s.Spec.UpdateStrategy = appsv1.StatefulSetUpdateStrategy{Type: appsv1.OnDeleteStatefulSetStrategyType}
}
func deleted(s *appsv1.StatefulSet) { s.DeletionTimestamp = &metav1.Time{Time: epoch} }

// claimed adds a claim template with a retention policy.
func claimed(whenDeleted, whenScaled appsv1.PersistentVolumeClaimRetentionPolicyType) option {
	return func(s *appsv1.StatefulSet) {
		s.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{{
			ObjectMeta: metav1.ObjectMeta{Name: "data", Labels: map[string]string{"team": "a"}},
			Spec:       corev1.PersistentVolumeClaimSpec{AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}},
		}}
		s.Spec.PersistentVolumeClaimRetentionPolicy = &appsv1.StatefulSetPersistentVolumeClaimRetentionPolicy{
			WhenDeleted: whenDeleted, WhenScaled: whenScaled,
		}
	}
}

const (
	retain = appsv1.RetainPersistentVolumeClaimRetentionPolicyType
	remove = appsv1.DeletePersistentVolumeClaimRetentionPolicyType
)

// members returns pods of a set from a text such as "0a 1b!": pod 0 of revision a is available, pod 1 of revision
// b is not. After the revision stands ! for an unready pod, + for a pod that became ready 5 s ago, ? for a
// pending, ~ for a terminating, x for a failed and o for a succeeded pod, and xx for a pod that failed within 2
// s.
func members(set *appsv1.StatefulSet, text string) []*corev1.Pod {
	var out []*corev1.Pod
	for _, word := range strings.Fields(text) {
		at := strings.IndexAny(word, "abc")
		n := 0
		_, _ = fmt.Sscan(word[:at], &n)
		p := newPod(set, revision{word[at : at+1], template(word[at : at+1])}, n)
		p.UID = types.UID(fmt.Sprint("pod ", n))
		p.Spec.NodeName = "n1"
		ready, since := corev1.ConditionTrue, epoch.Add(-time.Hour)
		p.Status.Phase = corev1.PodRunning
		switch word[at+1:] {
		case "!":
			ready = corev1.ConditionFalse
		case "+":
			since = epoch.Add(-5 * time.Second)
		case "?":
			p.Status.Phase, ready = corev1.PodPending, corev1.ConditionFalse
		case "~":
			p.DeletionTimestamp = &metav1.Time{Time: epoch}
		case "x", "xx":
			if word[at+1:] == "xx" {
				p.CreationTimestamp = metav1.Time{Time: epoch.Add(-2 * time.Second)}
			}
			p.Status.Phase, ready = corev1.PodFailed, corev1.ConditionFalse
		case "o":
			p.Status.Phase, ready = corev1.PodSucceeded, corev1.ConditionFalse
		}
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: ready, LastTransitionTime: metav1.Time{Time: since}}}
		out = append(out, p)
	}
	return out
}

// situation returns a state in which the set is updated from revision a to b.
func situation(set *appsv1.StatefulSet, pods string, claims ...*corev1.PersistentVolumeClaim) state {
	return state{
		set: set, pods: members(set, pods), now: epoch,
		current: revision{"a", template("a")}, update: revision{"b", template("b")},
		claim: func(name string) *corev1.PersistentVolumeClaim {
			for _, c := range claims {
				if c.Name == name {
					return c
				}
			}
			return nil
		},
	}
}

// say formats what a plan does with pods.
func say(do actions) string {
	var out []string
	for _, p := range do.remove {
		out = append(out, "-"+strings.TrimPrefix(p.Name, "web-"))
	}
	for _, p := range do.create {
		out = append(out, "+"+fmt.Sprint(p.ordinal)+p.revision.template.Spec.Containers[0].Image)
	}
	if do.requeueAfter > 0 {
		out = append(out, "after "+do.requeueAfter.String())
	}
	return strings.Join(out, " ")
}

// TestPlan checks the rules for creating and deleting pods, one in each row.
func TestPlan(t *testing.T) {
	for _, tt := range []struct {
		rule string
		set  *appsv1.StatefulSet
		pods string
		want string
	}{
		{"ordered: the first pod comes first", web(3), "", "+0b"},
		{"ordered: the next pod comes when the last one is ready", web(3), "0b", "+1b"},
		{"ordered: a pending pod stops creation", web(3), "0b?", ""},
		{"ordered: an unready pod stops creation", web(3), "0b!", ""},
		{"ordered: any unready predecessor stops creation", web(3), "0b! 1b", ""},
		{"ordered: a terminating pod stops creation", web(3), "0b~ 1b", ""},
		{"ordered: a pod must be available", web(3, minReady(10)), "0b+", ""},
		{"ordered: a pod is available after minReadySeconds", web(3, minReady(5)), "0b+", "+1b"},
		{"ordered: a gap is filled before anything else", web(3), "0b 2b", "+1b"},
		{"ordered: the highest ordinal goes first", web(1), "0b 1b 2b", "-2"},
		{"ordered: the next pod goes when its successor is gone", web(1), "0b 1b 2b~", ""},
		{"ordered: an unready predecessor stops deletion", web(1), "0b! 1b 2b", ""},
		{"ordered: an unready pod is not deleted while others are down", web(0), "0b! 1b! 2b!", ""},
		{"ordered: the last unready pod is deleted", web(0), "0b 1b 2b!", "-2"},
		{"ordered: pods that have failed do not stop deletion", web(0), "0bx 1bx 2bx", "-2"},
		{"ordered: pods are counted from ordinals.start", web(2, from(5)), "5b", "+6b"},
		{"ordered: a new ordinals.start replaces pods before it deletes others", web(2, from(1)), "0b 1b", "+2b"},
		{"ordered: pods below ordinals.start are deleted", web(2, from(1)), "0b 1b 2b", "-0"},
		{"parallel: all pods are created at once", web(3, parallel), "0b!", "+1b +2b"},
		{"parallel: all surplus pods are deleted at once", web(1, parallel), "0b! 1b 2b! 3b~", "-2 -1"},
		{"a failed pod is deleted", web(2), "0bx 1b", "-0"},
		{"a pod that fails at once is deleted later", web(2), "0bxx 1b", "after 3s"},
		{"a succeeded pod is deleted", web(2, parallel), "0b 1bo", "-1"},
		{"update: the highest ordinal goes first", web(3), "0a 1a 2a", "-2"},
		{"update: the deleted pod comes back with the new template", web(3), "0a 1a", "+2b"},
		{"update: one pod at a time", web(3), "0a 1a 2b!", ""},
		{"update: waits for minReadySeconds", web(3, minReady(10)), "0a 1a 2b+", ""},
		{"update: continues with the next lower ordinal", web(3), "0a 1a 2b", "-1"},
		{"update: an unready pod stops it, even if it is outdated", web(3), "0a 1a! 2b", ""},
		{"update: an outdated pod that has never been ready is replaced", web(3), "0a 1a 2c?", "-2"},
		{"update: so is a first pod that has never been ready", web(3), "0a?", "-0"},
		{"partition: a pod below it stays, even if it has never been ready", web(3, partition(1)), "0a?", ""},
		{"OnDelete: a pod that has never been ready stays", web(3, onDelete), "0a?", ""},
		{"update: scaling comes first", web(2), "0a 1a 2a", "-2"},
		{"update: parallel pods are replaced one at a time too", web(3, parallel), "0a 1a 2a", "-2"},
		{"update: parallel pods wait for any unavailable one", web(3, parallel), "0b! 1a 2a", ""},
		{"update: parallel pods that are down are replaced at once", web(4, parallel), "0a! 1a 2a! 3b", "-2 -0"},
		{"update: maxUnavailable pods at a time", web(4, parallel, maxUnavailable("2")), "0a 1a 2a 3a", "-3 -2"},
		{"update: maxUnavailable counts all unavailable pods", web(4, parallel, maxUnavailable("2")), "0a 1a 2a 3b!", "-2"},
		{"update: maxUnavailable works in order", web(4, maxUnavailable("2")), "0a 1a 2a 3a", "-3 -2"},
		{"update: a percentage is rounded down", web(5, parallel, maxUnavailable("50%")), "0a 1a 2a 3a 4a", "-4 -3"},
		{"update: a percentage is at least one pod", web(3, parallel, maxUnavailable("10%")), "0a 1a 2a", "-2"},
		{"partition: pods from it on are updated", web(3, partition(2)), "0a 1a 2a", "-2"},
		{"partition: pods below it are not", web(3, partition(2)), "0a 1a 2b", ""},
		{"partition: pods below it come back as they were", web(3, partition(2)), "0a 2b", "+1a"},
		{"partition: above all pods, nothing is updated", web(3, partition(3)), "0a 1a 2a", ""},
		{"partition: it is counted from ordinals.start", web(3, partition(2), from(5)), "5a 6a 7a", "-7"},
		{"partition: so are the pods below it", web(3, partition(2), from(5)), "5a 7b", "+6a"},
		{"OnDelete: no pod is updated", web(3, onDelete), "0a 1a 2a", ""},
		{"OnDelete: a deleted pod gets the new template", web(3, onDelete), "0a 2a", "+1b"},
		{"a set that is being deleted leaves its pods alone", web(3, deleted), "0a", ""},
	} {
		if got := say(plan(situation(tt.set, tt.pods))); got != tt.want {
			t.Errorf("%s: %s: got %q, want %q", tt.rule, tt.pods, got, tt.want)
		}
	}
}

// TestIdentity checks the names, labels, host name and volumes of a new pod, and that an adopted pod
// gets what it lacks.
func TestIdentity(t *testing.T) {
	set := web(3, from(4), claimed(retain, retain))
	set.Spec.Template.Spec.Volumes = []corev1.Volume{{Name: "data",
		VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}}
	p := newPod(set, revision{"web-x", &set.Spec.Template}, 4)
	ref := metav1.GetControllerOf(p)
	want := map[string]string{"app": "web", "statefulset.kubernetes.io/pod-name": "web-4", "apps.kubernetes.io/pod-index": "4",
		"controller-revision-hash": "web-x"}
	if p.Name != "web-4" || p.Spec.Hostname != "web-4" || p.Spec.Subdomain != "members" || ref == nil || ref.Name != "web" ||
		fmt.Sprint(p.Labels) != fmt.Sprint(want) {
		t.Errorf("%+v %+v", p.ObjectMeta, p.Spec)
	}
	if v := p.Spec.Volumes; len(v) != 1 || v[0].PersistentVolumeClaim == nil || v[0].PersistentVolumeClaim.ClaimName != "data-web-4" {
		t.Errorf("volumes are %+v", v)
	}
	s := situation(set, "4b 5b?")
	delete(s.pods[0].Labels, "apps.kubernetes.io/pod-index")
	if do := plan(s); len(do.correct) != 1 || do.correct[0].Labels["apps.kubernetes.io/pod-index"] != "4" ||
		s.pods[0].Labels["apps.kubernetes.io/pod-index"] != "" {
		t.Errorf("corrected %v", do.correct)
	} else if len(do.waiting) != 1 || do.waiting[0].Name != "web-5" {
		t.Errorf("%v wait for claims", do.waiting)
	}
	for name, n := range map[string]int{"web-0": 0, "web-12": 12, "web-01": -1, "web--1": -1, "web-": -1, "web": -1,
		"web-a-1": -1, "other-1": -1, "1": -1, "web-99999999999": -1} {
		if got := ordinal(set, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}}); got != n {
			t.Errorf("ordinal of %s is %d, want %d", name, got, n)
		}
	}
}

// TestClaims checks the owners of the claims of pods 0 and 1 of a set that is scaled to 1, for
// each retention policy.
func TestClaims(t *testing.T) {
	other := metav1.OwnerReference{Kind: "Backup", Name: "b", UID: "b"}
	boss := other
	boss.Controller = new(bool)
	*boss.Controller = true
	for _, tt := range []struct {
		whenDeleted, whenScaled appsv1.PersistentVolumeClaimRetentionPolicyType
		has                     []metav1.OwnerReference
		want                    string
	}{
		{retain, retain, nil, "data-web-0: , data-web-1: "},
		{remove, retain, nil, "data-web-0: set, data-web-1: set"},
		{retain, remove, nil, "data-web-0: , data-web-1: pod 1"},
		{remove, remove, nil, "data-web-0: set, data-web-1: pod 1"},
		{remove, remove, []metav1.OwnerReference{other}, "data-web-0: b set, data-web-1: b pod 1"},
		{remove, remove, []metav1.OwnerReference{boss}, "data-web-0: b, data-web-1: b"},
	} {
		set := web(1, claimed(tt.whenDeleted, tt.whenScaled))
		own := []metav1.OwnerReference{owner.Ref(set, kind.GroupVersionKind)}
		for _, first := range [][]metav1.OwnerReference{tt.has, append(own, tt.has...)} { // also after a change of the policy
			var claims []*corev1.PersistentVolumeClaim
			for _, name := range []string{"data-web-0", "data-web-1"} {
				claims = append(claims, &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name, OwnerReferences: first}})
			}
			for _, changed := range plan(situation(set, "0b 1b", claims...)).claims {
				i := slices.IndexFunc(claims, func(c *corev1.PersistentVolumeClaim) bool { return c.Name == changed.Name })
				claims[i] = changed
			}
			var got []string
			for _, c := range claims {
				var uids []string
				for _, r := range c.OwnerReferences {
					uids = append(uids, string(r.UID))
				}
				got = append(got, c.Name+": "+strings.Join(uids, " "))
			}
			if text := strings.Join(got, ", "); text != tt.want {
				t.Errorf("whenDeleted %s, whenScaled %s: %s, want %s", tt.whenDeleted, tt.whenScaled, text, tt.want)
			}
			if second := plan(situation(set, "0b 1b", claims...)).claims; len(second) > 0 {
				t.Errorf("whenDeleted %s, whenScaled %s: changed again: %v", tt.whenDeleted, tt.whenScaled, second)
			}
		}
	}
	set := web(2, claimed(remove, remove))
	c := newClaim(set, &set.Spec.VolumeClaimTemplates[0], members(set, "1b")[0])
	if c.Name != "data-web-1" || c.Labels["app"] != "web" || c.Labels["team"] != "a" || !metav1.IsControlledBy(c, set) {
		t.Errorf("%+v", c.ObjectMeta)
	}
	// The claim of a deleted pod is about to be deleted too. A new pod must not get it.
	c.OwnerReferences = []metav1.OwnerReference{{Kind: "Pod", Name: "web-1", UID: "former"}}
	if got := say(plan(situation(set, "0b", c))); got != "" {
		t.Errorf("a pod gets the claim of its predecessor: %s", got)
	}
}

// TestStatus checks the numbers, and when an update is complete.
func TestStatus(t *testing.T) {
	for _, tt := range []struct {
		set          *appsv1.StatefulSet
		pods         string
		want         string
		requeueAfter time.Duration
	}{
		{web(3), "", "0 pods, 0 ready, 0 available, 0 of a, 0 of b", 0},
		{web(3), "0a 1a 2b?", "3 pods, 2 ready, 2 available, 2 of a, 1 of b", 0},
		{web(3), "0a 1a~ 2b", "3 pods, 3 ready, 3 available, 1 of a, 1 of b", 0},
		{web(3, minReady(20)), "0a 1a+ 2b!", "3 pods, 2 ready, 1 available, 2 of a, 1 of b", 15 * time.Second},
		{web(3), "0b 1b 2b", "3 pods, 3 ready, 3 available, 3 of b, 3 of b", 0},
		{web(3), "0b 1b 2b!", "3 pods, 2 ready, 2 available, 0 of a, 3 of b", 0},
		{web(3, partition(1)), "1b 2b", "2 pods, 2 ready, 2 available, 0 of a, 2 of b", 0}, // pod 0 comes back as a
		{web(2, onDelete), "0b 1b", "2 pods, 2 ready, 2 available, 0 of a, 2 of b", 0},
	} {
		s := situation(tt.set, tt.pods)
		got, requeueAfter := s.status()
		text := fmt.Sprintf("%d pods, %d ready, %d available, %d of %s, %d of %s", got.Replicas, got.ReadyReplicas, got.AvailableReplicas,
			got.CurrentReplicas, got.CurrentRevision, got.UpdatedReplicas, got.UpdateRevision)
		if text != tt.want || requeueAfter != tt.requeueAfter || got.ObservedGeneration != 7 || *got.CollisionCount != 0 {
			t.Errorf("%s: %s after %v, want %s after %v", tt.pods, text, requeueAfter, tt.want, tt.requeueAfter)
		}
	}
}

func TestReplicasDoNotMultiplyATemplate(t *testing.T) {
	s := situation(web(500, parallel), "")
	for i := range 5000 {
		s.update.template.Labels[fmt.Sprint(i)] = ""
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	do := plan(s)
	runtime.ReadMemStats(&after)
	const limit = 16 << 20
	if used := after.TotalAlloc - before.TotalAlloc; len(do.create) != 500 || used > limit {
		t.Errorf("a plan for %d pods allocated %d bytes, want 500 pods and at most %d bytes", len(do.create), used, limit)
	}
}
