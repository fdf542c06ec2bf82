package workload

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// archive is a store in which a test keeps revisions.
type archive struct {
	t  *testing.T
	st *store.Local
	// hidden makes the API know revisions that the snapshots lack.
	hidden map[string]bool
}

func newArchive(t *testing.T) *archive {
	return &archive{t: t, st: store.NewLocal(api.NewCodec(kinds.Table(), 1<<20)), hidden: map[string]bool{}}
}

func (a *archive) put(obj api.Object) {
	a.t.Helper()
	k, _ := kinds.Table().Of(obj)
	r, err := k.Record(obj)
	if err != nil {
		a.t.Fatal(err)
	}
	if _, err := a.st.Commit(a.t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}}); err != nil {
		a.t.Fatal(err)
	}
}

// history runs History for a ReplicaSet whose template has the image, and stores
// what it writes.
func (a *archive) history(image string, collisions *int32) ([]*appsv1.ControllerRevision, *int32, int, error) {
	a.t.Helper()
	s, w := syncOf(imaged(image))
	s.Snapshot = a.st.Mem().Snapshot()
	w.refuse = func(verb, name string) error {
		if _, taken := s.Snapshot.Get(api.Key{Resource: revisions, Namespace: "default", Name: name}); verb == "create" &&
			(taken || a.hidden[name]) {
			return apierr.AlreadyExists(revisions, name)
		}
		return nil
	}
	out, collisions, err := s.History(a.t.Context(), collisions)
	for _, obj := range w.objects {
		obj.SetUID(types.UID(obj.GetName()))
		a.put(obj)
	}
	return out, collisions, len(w.objects), err
}

func imaged(image string) *appsv1.ReplicaSet {
	rs := set(1, 0)
	rs.Annotations = map[string]string{"kubernetes.io/change-cause": "because"}
	rs.Spec.Template.Spec.Containers = []corev1.Container{{Name: "c", Image: image}}
	return rs
}

// show returns the revisions as "number image".
func show(t *testing.T, history []*appsv1.ControllerRevision) string {
	t.Helper()
	var out []string
	for _, r := range history {
		p, err := rollback.RevisionTemplate(r)
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, fmt.Sprint(r.Revision, " ", p.Spec.Containers[0].Image))
	}
	return strings.Join(out, ", ")
}

// TestHistory checks the revisions after a series of template changes.
func TestHistory(t *testing.T) {
	a := newArchive(t)
	for _, tt := range []struct {
		image, want string
		writes      int
	}{
		{"a", "1 a", 1},
		{"a", "1 a", 0},
		{"b", "1 a, 2 b", 1},
		{"c", "1 a, 2 b, 3 c", 1},
		{"a", "2 b, 3 c, 4 a", 1}, // rolled back
		{"a", "2 b, 3 c, 4 a", 0},
	} {
		got, collisions, writes, err := a.history(tt.image, nil)
		if err != nil || show(t, got) != tt.want || writes != tt.writes || collisions != nil {
			t.Errorf("template %s: %s after %d writes, %v; want %s after %d",
				tt.image, show(t, got), writes, err, tt.want, tt.writes)
		}
	}
	got, _, _, _ := a.history("a", nil)
	newest := got[len(got)-1]
	if hash := newest.Labels["controller-revision-hash"]; newest.Name != "web-"+hash || hash == "" || newest.Labels["app"] != "web" ||
		newest.Annotations["kubernetes.io/change-cause"] != "because" || !metav1.IsControlledBy(newest, set(1, 0)) {
		t.Errorf("%+v", newest.ObjectMeta)
	}
}

// TestHistoryAdopts checks that the revisions of an object that was deleted with
// --cascade=orphan belong to its successor.
func TestHistoryAdopts(t *testing.T) {
	a := newArchive(t)
	got, _, _, err := a.history("a", nil)
	if err != nil {
		t.Fatal(err)
	}
	orphan := got[0].DeepCopy()
	orphan.OwnerReferences = nil
	a.put(orphan)
	if got, _, writes, err := a.history("a", nil); err != nil || show(t, got) != "1 a" || writes != 1 ||
		!metav1.IsControlledBy(got[0], set(1, 0)) {
		t.Errorf("%s after %d writes, %v", show(t, got), writes, err)
	}
}

// TestHistoryCollision checks that a revision gets another name if a foreign object has its name.
func TestHistoryCollision(t *testing.T) {
	a := newArchive(t)
	for range 2 {
		data, err := patchOf(&imaged("a").Spec.Template)
		if err != nil {
			t.Fatal(err)
		}
		n := int32(1)
		for _, collisions := range []*int32{nil, &n} {
			a.put(&appsv1.ControllerRevision{ObjectMeta: metav1.ObjectMeta{Namespace: "default",
				Name: "web-" + Hash(data, collisions), UID: "x"}})
		}
	}
	got, collisions, _, err := a.history("a", nil)
	if err != nil || show(t, got) != "1 a" || collisions == nil || *collisions != 2 {
		t.Errorf("%s, collisions %v, %v", show(t, got), collisions, err)
	}
	// A revision that the snapshot lacks may be this object's own.
	data, err := patchOf(&imaged("b").Spec.Template)
	if err != nil {
		t.Fatal(err)
	}
	a.hidden["web-"+Hash(data, collisions)] = true
	if _, after, _, err := a.history("b", collisions); !errors.Is(err, apierr.ErrAlreadyExists) || after != collisions {
		t.Errorf("an unknown revision counts as a collision: %v, %v", after, err)
	}
}

// TestRevisionIsPatch checks that a revision restores the template as kubectl
// does it: by a strategic merge patch of the object.
func TestRevisionIsPatch(t *testing.T) {
	old, rs := imaged("a"), imaged("b")
	rs.Spec.Template.Spec.Containers = append(rs.Spec.Template.Spec.Containers, corev1.Container{Name: "more"})
	rs.Spec.Template.Labels["new"] = "label"
	patch, err := patchOf(&old.Spec.Template)
	if err != nil {
		t.Fatal(err)
	}
	b, err := json.Marshal(rs)
	if err != nil {
		t.Fatal(err)
	}
	if b, err = strategicpatch.StrategicMergePatch(b, patch, rs); err != nil {
		t.Fatal(err)
	}
	var got appsv1.ReplicaSet
	if err := json.Unmarshal(b, &got); err != nil {
		t.Fatal(err)
	}
	if !equality.Semantic.DeepEqual(got.Spec.Template, old.Spec.Template) || *got.Spec.Replicas != 1 {
		t.Errorf("restored %+v", got.Spec)
	}
}

// TestTruncate checks which revisions are deleted.
func TestTruncate(t *testing.T) {
	revision := func(name string) *appsv1.ControllerRevision {
		return &appsv1.ControllerRevision{ObjectMeta: metav1.ObjectMeta{Name: name,
			Labels: map[string]string{"controller-revision-hash": "hash-" + name}}}
	}
	history := []*appsv1.ControllerRevision{revision("1"), revision("2"), revision("3"), revision("4"), revision("5"), revision("6")}
	named := func(label string) *corev1.Pod {
		return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"controller-revision-hash": label}}}
	}
	for _, tt := range []struct {
		name    string
		limit   int32
		current []string
		pods    []*corev1.Pod
		want    string
	}{
		{"enough room", 5, nil, nil, ""},
		{"two too many", 3, nil, nil, "1 2"},
		{"none kept", 0, nil, nil, "1 2 3 4 5"},
		{"in use", 1, []string{"1"}, []*corev1.Pod{named("2"), named("hash-3")}, "4"},
	} {
		s, w := syncOf(set(1, 0), tt.pods...)
		if err := s.Truncate(t.Context(), history, tt.limit, tt.current...); err != nil || strings.Join(w.deleted, " ") != tt.want {
			t.Errorf("%s: deleted %v, %v; want %q", tt.name, w.deleted, err, tt.want)
		}
	}
	for limit, want := range map[int32]string{5: "", 3: "1 4", 2: "1 4 5", 1: "1 4 5"} {
		s, w := syncOf(set(1, 0), named("2"), named("hash-3"), named("6"))
		if err := s.TruncateOld(t.Context(), history, limit); err != nil || strings.Join(w.deleted, " ") != want {
			t.Errorf("%d old revisions: deleted %v, %v; want %q", limit, w.deleted, err, want)
		}
	}
	s, _ := syncOf(set(1, 0))
	if err := s.Truncate(t.Context(), nil, 0); err != nil {
		t.Error(err)
	}
}
