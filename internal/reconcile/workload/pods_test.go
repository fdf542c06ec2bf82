package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
)

var sets = Kind[*appsv1.ReplicaSet]{
	GroupVersionKind: appsv1.SchemeGroupVersion.WithKind("ReplicaSet"), Resource: "replicasets.apps",
	Selector: func(rs *appsv1.ReplicaSet) *metav1.LabelSelector { return rs.Spec.Selector },
	Template: func(rs *appsv1.ReplicaSet) *corev1.PodTemplateSpec { return &rs.Spec.Template },
}

// writer records writes and Events, and refuses the writes for which refuse
// returns an error. created counts the attempts; objects holds what was created
// or updated.
type writer struct {
	reconcile.Writer
	refuse func(verb, name string) error

	mu      sync.Mutex
	created int
	deleted []string
	updated []string
	objects []api.Object
	events  []string
}

func (w *writer) refused(verb, name string) error {
	if w.refuse == nil {
		return nil
	}
	return w.refuse(verb, name)
}

func (w *writer) Create(_ context.Context, obj api.Object) (api.Object, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.created++
	if obj.GetName() == "" {
		obj.SetName(fmt.Sprint(obj.GetGenerateName(), w.created))
	}
	if err := w.refused("create", obj.GetName()); err != nil {
		return nil, err
	}
	w.objects = append(w.objects, obj)
	return obj, nil
}

func (w *writer) Update(_ context.Context, obj api.Object) (api.Object, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.refused("update", obj.GetName()); err != nil {
		return nil, err
	}
	controller := "nobody"
	if ref := metav1.GetControllerOf(obj); ref != nil {
		controller = ref.Kind + " " + ref.Name
	}
	w.updated, w.objects = append(w.updated, obj.GetName()+" of "+controller), append(w.objects, obj)
	return obj, nil
}

func (w *writer) Delete(_ context.Context, key api.Key, _ metav1.DeleteOptions) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.refused("delete", key.Name); err != nil {
		return err
	}
	w.deleted = append(w.deleted, key.Name)
	return nil
}

func (w *writer) Event(_ api.Object, kind, reason, message string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.events = append(w.events, kind+" "+reason+" "+message)
}

func syncOf(rs *appsv1.ReplicaSet, pods ...*corev1.Pod) (*Sync[*appsv1.ReplicaSet], *writer) {
	w := &writer{}
	return &Sync[*appsv1.ReplicaSet]{Object: rs, Pods: pods, kind: sets, write: w, events: w,
		failures: &failures{last: map[site]*failure{}}}, w
}

func TestNewPod(t *testing.T) {
	s, _ := syncOf(set(1, 0))
	p := s.NewPod()
	ref := metav1.GetControllerOf(p)
	if p.GenerateName != "web-" || p.Labels["app"] != "web" || p.Annotations["a"] != "b" || p.Finalizers[0] != "example.com/f" ||
		ref == nil || ref.Kind != "ReplicaSet" || ref.APIVersion != "apps/v1" || ref.UID != "web" || !*ref.BlockOwnerDeletion {
		t.Errorf("%+v", p.ObjectMeta)
	}
}

// TestRefusedPods checks that few pods are attempted if they are refused, and how
// the failure is reported.
func TestRefusedPods(t *testing.T) {
	quota := errors.New("exceeded quota")
	gone := apierr.FromStatus(metav1.Status{Status: metav1.StatusFailure, Reason: metav1.StatusReasonForbidden, Code: 403,
		Details: &metav1.StatusDetails{
			Causes: []metav1.StatusCause{{Type: corev1.NamespaceTerminatingCause}},
		}})
	for _, tt := range []struct {
		name            string
		after           int // creates that succeed
		err             error
		attempts, pods  int
		reason, warning string
	}{
		{"none", 100, nil, 100, 100, "", ""},
		{"at once", 0, quota, 1, 0, "FailedCreate", "Warning FailedCreate Error creating: exceeded quota"},
		{"in the third batch", 5, quota, 7, 5, "FailedCreate", "Warning FailedCreate Error creating: exceeded quota"},
		{"terminating namespace", 0, gone, 1, 0, "", ""},
	} {
		s, w := syncOf(set(1, 0))
		w.refuse = func(string, string) error {
			if w.created > tt.after {
				return tt.err
			}
			return nil
		}
		err := s.Create(t.Context(), 100, func(int) *corev1.Pod { return s.NewPod() })
		var f *Failure
		if errors.As(err, &f) != (tt.reason != "") || f != nil && (f.Reason != tt.reason || f.Message() != quota.Error()) {
			t.Errorf("%s: error %v, want the reason %q", tt.name, err, tt.reason)
		}
		if w.created != tt.attempts || len(s.Pods) != tt.pods {
			t.Errorf("%s: %d attempts, %d pods; want %d, %d",
				tt.name, w.created, len(s.Pods), tt.attempts, tt.pods)
		}
		warnings := slices.DeleteFunc(w.events,
			func(e string) bool { return strings.HasPrefix(e, "Normal SuccessfulCreate Created pod: web-") })
		if strings.Join(warnings, "\n") != tt.warning {
			t.Errorf("%s: events %q, want %q", tt.name, warnings, tt.warning)
		}
	}
}

// TestPodEvents checks the Events of a kind with its own texts, and that a pod is refused if what it
// needs cannot be created.
func TestPodEvents(t *testing.T) {
	s, w := syncOf(set(2, 0), pod("old"))
	s.kind.Message = func(rs *appsv1.ReplicaSet, verb, pod string, err error) string {
		if err == nil {
			return fmt.Sprint(verb, " ", pod, " of ", rs.Name)
		} else if pod == "silent" {
			return ""
		}
		return fmt.Sprint("no ", verb, " ", pod, ": ", err)
	}
	try := func(name string) error {
		return s.Create(t.Context(), 1, func(int) *corev1.Pod { return pod(name) }, func(_ context.Context, p *corev1.Pod) error {
			if p.Name != "new" {
				return errors.New("needs more")
			}
			return nil
		})
	}
	if err := errors.Join(try("new"), s.Delete(t.Context(), s.Pods[:1])); err != nil {
		t.Error(err)
	}
	for _, name := range []string{"poor", "silent"} {
		var f *Failure
		if err := try(name); !errors.As(err, &f) || f.Message() != "needs more" {
			t.Errorf("%s: %v, want the failure %q", name, err, "needs more")
		}
	}
	if got, want := strings.Join(w.events, ", "), "Normal SuccessfulCreate create new of web, Normal SuccessfulDelete delete old of web, "+
		"Warning FailedCreate no create poor: needs more"; got != want || w.created != 1 {
		t.Errorf("%d creates, events: %s", w.created, got)
	}
}

// TestDelete checks what remains of the pods after they were deleted.
func TestDelete(t *testing.T) {
	bound, waiting, gone, spared := pod("bound"), pod("waiting", unbound), pod("gone"), pod("kept")
	s, w := syncOf(set(1, 0), bound, waiting, gone, spared)
	w.refuse = func(_, name string) error {
		switch name {
		case "gone":
			return apierr.NotFound("pods", name)
		case "kept":
			return errors.New("denied")
		}
		return nil
	}
	err := s.Delete(t.Context(), s.Pods)
	var f *Failure
	if !errors.As(err, &f) || f.Reason != "FailedDelete" || f.Message() != "denied" {
		t.Errorf("error %v", err)
	}
	if len(s.Pods) != 2 || s.Pods[0].Name != "bound" || s.Pods[0].DeletionTimestamp == nil || s.Pods[1] != spared ||
		bound.DeletionTimestamp != nil {
		t.Errorf("left are %v", s.Pods)
	}
	slices.Sort(w.events)
	if got, want := strings.Join(w.events, "\n"),
		"Normal SuccessfulDelete Deleted pod: bound\nNormal SuccessfulDelete Deleted pod: waiting\n"+
			"Warning FailedDelete Error deleting: denied"; got != want {
		t.Errorf("events:\n%s", got)
	}
}

// TestUntrack checks that a finalizer is added to new and adopted pods, and is
// removed from released pods and by Untrack, which keeps other finalizers.
func TestUntrack(t *testing.T) {
	rs := set(1, 0)
	rs.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}
	kind := sets
	kind.Finalizer = "example.com/tracking"
	s, w := syncOf(rs)
	s.kind = kind
	tracked, free, gone, denied := s.NewPod(), pod("free"), s.NewPod(), s.NewPod()
	if got := strings.Join(tracked.Finalizers, " "); got != "example.com/f example.com/tracking" {
		t.Errorf("a new pod has %s", got)
	}
	for i, p := range []*corev1.Pod{tracked, gone, denied} {
		p.Name = []string{"tracked", "gone", "denied"}[i]
		p.UID = types.UID(p.Name)
	}
	w.refuse = func(_, name string) error {
		switch name {
		case "gone":
			return apierr.NotFound("pods", name)
		case "denied":
			return errors.New("denied")
		}
		return nil
	}
	s.Pods = []*corev1.Pod{tracked, free, gone, denied}
	if err := s.Untrack(t.Context(), s.Pods); err == nil || err.Error() != "remove the finalizer of pod denied: denied" {
		t.Errorf("error %v", err)
	}
	if got := strings.Join(s.Pods[0].Finalizers, " "); got != "example.com/f" || len(w.updated) != 1 || len(tracked.Finalizers) != 2 {
		t.Errorf("left are %s; wrote %v", got, w.updated)
	}

	orphan, released := pod("orphan"), s.NewPod()
	released.Name, released.Labels = "released", nil
	orphan.Namespace, released.Namespace = rs.Namespace, rs.Namespace
	w.objects = nil
	if _, err := Claim(t.Context(), w, kind, rs, []*corev1.Pod{orphan, released}); err != nil {
		t.Fatal(err)
	}
	if a, r := w.objects[0].GetFinalizers(), w.objects[1].GetFinalizers(); len(a) != 1 || a[0] != kind.Finalizer || len(r) != 1 {
		t.Errorf("adopted with %v, released with %v", a, r)
	}
}

// TestClaimWrites checks which owner references are written, and that an object
// that is deleted meanwhile is skipped.
func TestClaimWrites(t *testing.T) {
	rs := set(1, 0)
	rs.Spec.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}
	refs := []metav1.OwnerReference{*metav1.NewControllerRef(rs, sets.GroupVersionKind)}
	mine, released, orphan, gone := pod("mine"), pod("released"), pod("orphan"), pod("gone")
	released.Labels, released.OwnerReferences, mine.OwnerReferences = nil, refs, refs
	for _, p := range []*corev1.Pod{mine, released, orphan, gone} {
		p.Namespace = rs.Namespace
	}
	w := &writer{refuse: func(_, name string) error {
		if name == "gone" {
			return apierr.NotFound("pods", name)
		}
		return nil
	}}
	got, err := Claim(t.Context(), w, sets, rs, []*corev1.Pod{mine, released, orphan, gone})
	if err != nil || len(got) != 2 || got[0] != mine || got[1].Name != "orphan" {
		t.Errorf("claimed %v: %v", got, err)
	}
	if s := strings.Join(w.updated, ", "); s != "orphan of ReplicaSet web, released of nobody" || len(orphan.OwnerReferences) > 0 {
		t.Errorf("wrote %s", s)
	}
}
