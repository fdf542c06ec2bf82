package reconcile

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// mappingTime is how long slowTenant needs for a change in the namespace "tenant".
const mappingTime = time.Second

// slowTenant returns a controller that sends its keys of other namespaces than "tenant" to seen.
func slowTenant(mapped *atomic.Int32, seen chan<- Key) Controller {
	keys := func(e store.Event, _ *store.Snapshot) []Key {
		if e.Key().Namespace != "tenant" {
			return []Key{KeyOf(e.New)}
		}
		time.Sleep(mappingTime)
		mapped.Add(1)
		return nil
	}
	return Controller{Name: "t", Inputs: []Input{{Resource: "things", Keys: keys}},
		Reconcile: func(_ context.Context, _ *store.Snapshot, k Key) (time.Duration, error) {
			seen <- k
			return 0, nil
		}}
}

func putThing(t *testing.T, st *store.Local, namespace, name string, size int) {
	t.Helper()
	key := api.Key{Resource: "things", Namespace: namespace, Name: name}
	r := &api.Record{Key: key, UID: name, Bytes: make([]byte, size)}
	if _, err := st.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: key, Record: r}}}); err != nil {
		t.Fatal(err)
	}
}

func TestChangesOfATenantDelayNoOtherNamespace(t *testing.T) {
	for _, tt := range []struct {
		name string
		size int
	}{{"small objects", 10}, {"each object fills a batch of the watch", 200 << 10}} {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				const changes = 20
				st := newStore()
				var mapped atomic.Int32
				seen := make(chan Key, 1)
				defer run(t, slowTenant(&mapped, seen), st)()
				synctest.Wait()
				for range changes {
					putThing(t, st, "tenant", "x", tt.size)
				}
				putThing(t, st, "victim", "x", 10)
				began := time.Now()
				<-seen
				if waited := time.Since(began); waited > 2*mappingTime {
					t.Errorf("the other namespace waited %v", waited)
				}
				time.Sleep((changes + 1) * mappingTime)
				if got := mapped.Load(); got != changes {
					t.Errorf("%d changes of the tenant were mapped, want %d", got, changes)
				}
			})
		})
	}
}

func TestFullBacklogIsReplacedByAList(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		const size, changes = 1 << 20, maxBacklog>>20 + 20
		st := newStore()
		putThing(t, st, "victim", "x", 10)
		var mapped atomic.Int32
		seen := make(chan Key, 10)
		defer run(t, slowTenant(&mapped, seen), st)()
		<-seen
		for range changes { // slowly enough for the store to retain the events until the controller reads them
			putThing(t, st, "tenant", "x", size)
			time.Sleep(mappingTime / 4)
		}
		time.Sleep(2 * changes * mappingTime)
		if got := mapped.Load(); got >= changes {
			t.Errorf("all %d changes were retained", got)
		}
		if len(seen) == 0 {
			t.Error("changes were dropped, but the objects were not listed again")
		}
	})
}

func TestNamespacesTakeTurnsInTheQueue(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		q := newQueue(1, (*Metrics)(nil).of("t"))
		q.startWorker = func() {}
		q.addAll([]Key{{"tenant", "a"}, {"tenant", "b"}, {"tenant", "c"}, {"victim", "x"}, {"victim", "y"}})
		got := ""
		for k, ok := q.take(); ok; k, ok = q.take() {
			got += k.Name
			if k.Namespace == "tenant" {
				time.Sleep(queueTurn)
			}
		}
		if want := "axybc"; got != want {
			t.Errorf("the keys come in the order %s, want %s", got, want)
		}
	})
}
