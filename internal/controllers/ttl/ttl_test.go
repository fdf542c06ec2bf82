package ttl

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/catalog"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/store"
)

func TestLast(t *testing.T) {
	at := func(m int) metav1.Time { return metav1.Time{Time: time.Date(2030, 1, 1, 0, m, 0, 0, time.UTC)} }
	e := &corev1.Event{ObjectMeta: metav1.ObjectMeta{CreationTimestamp: at(1)}}
	for i, change := range []func(){
		func() {},
		func() { e.LastTimestamp = at(2) },
		func() { e.EventTime = metav1.MicroTime(at(3)) },
		func() { e.Series = &corev1.EventSeries{LastObservedTime: metav1.MicroTime(at(4))} },
	} {
		change()
		if got := last(e, at(5).Time); !got.Equal(at(i + 1).Time) {
			t.Errorf("with the times of %+v: last = %v, want %v", e, got, at(i+1).Time)
		}
	}
	e.LastTimestamp = at(365 * 24 * 60)
	if got := last(e, at(5).Time); !got.Equal(at(4).Time) {
		t.Errorf("with a reporter whose clock is ahead: %v", got)
	}
}

func TestWarnings(t *testing.T) {
	table, start := kinds.Table(), time.Now()
	st := store.NewLocal(api.NewCodec(catalog.New(table), 1<<20))
	events, _ := table.ByKey("events")
	add := func(namespace, name, kind string, size int) {
		r, err := events.Record(&corev1.Event{Type: kind, Message: strings.Repeat("x", size),
			ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name, CreationTimestamp: metav1.NewTime(start)}})
		if err == nil {
			_, err = st.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	expect := func(after time.Duration, want ...string) {
		t.Helper()
		snap, _ := st.Snapshot(t.Context(), store.At{})
		got, err := expired(snap, start.Add(after))
		if err != nil || !slices.EqualFunc(got, want, func(r *api.Record, name string) bool { return r.Name == name }) {
			t.Errorf("after %v: %d Events, %v; want %q", after, len(got), err, want)
		}
	}
	add("quiet", "warning", corev1.EventTypeWarning, 10)
	expect(2 * WarningLife) // an idle cluster writes nothing
	add("quiet", "normal", corev1.EventTypeNormal, 10)
	expect(Life / 2)
	expect(WarningLife-time.Minute, "normal")
	expect(WarningLife, "normal", "warning")
	for i := range 5 {
		add("noisy", fmt.Sprint(i), corev1.EventTypeWarning, WarningBytes/4)
	}
	expect(Life, "normal", "0", "1")
}
