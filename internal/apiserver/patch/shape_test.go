package patch

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// settable returns the values in v that a test can replace, at any depth.
func settable(v reflect.Value) (all []reflect.Value) {
	if !v.CanSet() {
		return nil
	}
	if _, ok := v.Addr().Interface().(json.Marshaler); ok {
		return []reflect.Value{v}
	}
	switch v.Kind() {
	case reflect.Pointer:
		all = settable(v.Elem())
	case reflect.Struct:
		for i := range v.NumField() {
			all = append(all, settable(v.Field(i))...)
		}
	case reflect.Slice:
		for i := 0; i < v.Len() && v.Type().Elem().Kind() != reflect.Uint8; i++ {
			all = append(all, settable(v.Index(i))...)
		}
	}
	return append(all, v)
}

// TestShapesOwnTheSame changes one value of an object at a time. The cache must not give the fields of the former object if the
// library computes other fields.
func TestShapesOwnTheSame(t *testing.T) {
	table := kinds.Table()
	f := NewFields(table)
	fill, random := testkit.Objects(5).NumElements(0, 2).MaxDepth(9), rand.New(rand.NewPCG(1, 2))
	owned := func(k *api.Kind, obj api.Object, track func(api.Object) error) string {
		obj = obj.DeepCopyObject().(api.Object)
		obj.SetManagedFields(nil)
		obj.GetObjectKind().SetGroupVersionKind(k.GVK())
		if err := track(obj); err != nil {
			t.Fatal(err)
		}
		entries := obj.GetManagedFields()
		for i := range entries {
			entries[i].Time = nil
		}
		b, err := json.Marshal(entries)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	for _, k := range table.Stored() {
		obj := k.New()
		fill.Fill(obj)
		for range 25 {
			manager := []string{"one", "one", "one", "two"}[random.IntN(4)]
			got := owned(k, obj, func(obj api.Object) error { return f.Update(k, nil, obj, manager, "") })
			if want := owned(k, obj, func(obj api.Object) error { return f.compare(k, nil, obj, manager, "") }); got != want {
				t.Fatalf("%s: got\n%s\nwant\n%s", k.Kind, got, want)
			}
			values := settable(reflect.ValueOf(obj).Elem())
			if v := values[random.IntN(len(values))]; random.IntN(3) == 0 {
				v.SetZero()
			} else {
				fill.Fill(v.Addr().Interface())
			}
		}
	}
}

func TestShapeOfAZeroTime(t *testing.T) {
	table := kinds.Table()
	k, _ := table.ByKey("events")
	f := NewFields(table)
	for _, at := range []metav1.Time{{}, metav1.Unix(1, 0)} {
		e := &corev1.Event{Reason: "r", FirstTimestamp: at}
		if err := f.Update(k, nil, e, "m", ""); err != nil {
			t.Fatal(err)
		}
		if owned := e.ManagedFields[0].FieldsV1.GetRawString(); strings.Contains(owned, "firstTimestamp") == at.IsZero() {
			t.Errorf("with the time %v, the creator owns %s", at, owned)
		}
	}
}

func TestKnownShape(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		table := kinds.Table()
		k, _ := table.ByKey("pods")
		f, n := NewFields(table), 0
		create := func(key string) metav1.ManagedFieldsEntry {
			n++
			pod := &corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{
					Name: fmt.Sprint("p", n), CreationTimestamp: metav1.Now(), Labels: map[string]string{key: "v"},
				},
				Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "i"}}},
			}
			if err := f.Update(k, nil, pod, "m", ""); err != nil {
				t.Fatal(err)
			}
			return pod.ManagedFields[0]
		}
		first := create("a")
		want := first.FieldsV1.GetRawString()
		clear(first.FieldsV1.GetRawBytes())
		clear(create("a").FieldsV1.GetRawBytes())
		time.Sleep(time.Hour)
		if e := create("a"); !e.Time.Time.Equal(time.Now()) || e.FieldsV1.GetRawString() != want {
			t.Errorf("got %v at %v, want %s now", e.FieldsV1, e.Time, want)
		}
		if allocs := testing.AllocsPerRun(200, func() { create("a") }); allocs > 40 { // the library needs over 200
			t.Errorf("a create of a known shape allocates %.0f times", allocs)
		}
		create(strings.Repeat("x", maxSetBytes))
		if len(f.created.entries) != 1 {
			t.Errorf("%d shapes are cached, want only the small shape", len(f.created.entries))
		}
		for i := range maxShapes {
			create(fmt.Sprint(i))
		}
		if len(f.created.entries) > maxShapes {
			t.Errorf("%d shapes are cached", len(f.created.entries))
		}
	})
}
