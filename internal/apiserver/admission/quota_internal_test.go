package admission

import (
	"math"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/store"
)

func TestRecountSurvivesConcurrentWrites(t *testing.T) {
	st := store.NewLocal(api.NewCodec(kinds.Table(), 1<<20))
	snapshot := func() *store.Snapshot {
		t.Helper()
		s, err := st.Snapshot(t.Context(), store.At{Level: store.Linearizable})
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	commit := func(changes ...store.Change) {
		t.Helper()
		if _, err := st.Commit(t.Context(), store.Command{Changes: changes}); err != nil {
			t.Fatal(err)
		}
	}
	q := &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "q", UID: "u"}}
	commit(setCounters(snapshot(), q, map[string]int64{"pods": 2, "secrets": 9})...)

	recount := setCounters(snapshot(), q, map[string]int64{"pods": 5, "secrets": 3})
	commit(store.Change{Op: store.Add, Key: usageKey(q), If: store.Cond{UID: "u"},
		Add: []store.Amount{{Counter: "secrets", Add: 1, Max: math.MaxInt64}}})
	commit(recount...)

	usage, _ := snapshot().Get(usageKey(q))
	got, err := store.Counters(usage)
	if diff := cmp.Diff(map[string]int64{"pods": 5, "secrets": 4}, got); err != nil || diff != "" {
		t.Errorf("the counters differ (-want +got), error %v:\n%s", err, diff)
	}
}
