package problems

import (
	"cmp"
	"iter"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// The times for which a state may last before it is a problem: if its cause is known, and otherwise.
const (
	moment   = 15 * time.Second
	patience = 2 * time.Minute
)

// search is what the rules read, and the report that they fill.
type search struct {
	*Report
	previous *Report // empty before the first search
	snap     *store.Snapshot
	now      time.Time
	// allNodes is sorted by name.
	allNodes []*corev1.Node
	// recovery is empty unless the cluster is being restored from its repository.
	recovery backupcatalog.Recovery
	// catalog reads the catalog of backups at its first call.
	catalog func() (*backupcatalog.Catalog, error)
	// events reads the Events at its first call. Most searches in a healthy cluster need none.
	events func() eventIndex
	// devices indexes the devices of ResourceSlices at its first call.
	devices func() *deviceIndex
	// unclaimed reads the nodes' data without a volume at its first call, and localUsage the sizes of their volumes.
	unclaimed  func() unclaimedIndex
	localUsage func() map[string]int64
	// templates has the workloads that the rules have visited, by namespace.
	templates map[string][]template
	// kinds indexes the stored kinds at its first call.
	kinds func() map[schema.GroupKind]*api.Kind
	// fences has the directories on which no pod may start, by namespace.
	fences map[string][]fence
	// changes has the remedies that change an object.
	changes map[*remedy.Remedy]change

	// Many findings may lead to one large object, so the search decodes it only once for each of these questions.
	objects         answers[api.Key, api.Object]
	claimUsers      answers[string, map[string][]*corev1.Pod]
	directOwners    answers[api.Key, api.Key]
	tools           answers[api.Key, managers]
	described       answers[api.Key, []projects.Described]
	usableSnapshots answers[api.Key, bool]
	listedBy        answers[string, map[listed]bool]
	silenced        answers[objectReason, bool]
	newestEvents    answers[eventQuery, *corev1.Event]
}

// answers caches the results of a function. The zero value is ready for use.
type answers[K comparable, V any] struct{ known map[K]V }

// get returns the result for a key. It calls compute only the first time.
func (a *answers[K, V]) get(key K, compute func() V) V {
	value, known := a.known[key]
	if known {
		return value
	}
	value = compute()
	if a.known == nil {
		a.known = map[K]V{}
	}
	a.known[key] = value
	return value
}

func newSearch(snap *store.Snapshot, observed Observations, now time.Time) *search {
	previous := cmp.Or(observed.Previous, &Report{})
	observed.Previous = nil // or each report would retain all earlier reports
	s := &search{
		previous: previous,
		Report: &Report{
			Observations: observed,
			Counts:       map[api.Key]*wherryv1.Count{},
			unready:      map[string]Failure{},
			restores:     map[string]Restore{},
			of:           map[api.Key][]*Finding{},
			ignored:      map[api.Key][]*Finding{},
		},
		snap:      snap,
		now:       now,
		catalog:   sync.OnceValues(func() (*backupcatalog.Catalog, error) { return backupcatalog.Load(snap) }),
		events:    sync.OnceValue(func() eventIndex { return indexEvents(snap) }),
		templates: map[string][]template{},
		kinds:     sync.OnceValue(func() map[schema.GroupKind]*api.Kind { return storedKinds(snap) }),
		fences:    map[string][]fence{},
		changes:   map[*remedy.Remedy]change{},
	}
	s.devices = sync.OnceValue(func() *deviceIndex { return indexDevices(s) })
	for _, n := range each[*corev1.Node](s, nodes, "") {
		s.allNodes = append(s.allNodes, n)
	}
	s.unclaimed = sync.OnceValue(func() unclaimedIndex { return indexUnclaimed(s.allNodes) })
	s.localUsage = sync.OnceValue(func() map[string]int64 {
		all, _ := store.List[*corev1.PersistentVolume](snap, volumes, "") // without them, no node lacks space
		return claims.LocalUsage(slices.Values(all))
	})
	// checkBackups reports an unreadable catalog.
	s.recovery, _, _ = record.Read[backupcatalog.Recovery](snap, backupcatalog.RecoveryKey)
	return s
}

// add completes a finding, adds it to the report, and returns it.
func (s *search) add(f *Finding) *Finding {
	s.complete(f)
	s.Findings = append(s.Findings, f)
	s.of[f.Key] = append(s.of[f.Key], f)
	return f
}

// complete sets the kind and the project of a finding, and limits its cause and its time.
func (s *search) complete(f *Finding) {
	f.Kind = s.kindOf(f.Key)
	f.part = s.part(f.Key)
	f.Cause = clip(f.Cause)
	f.Since = s.past(f.Since)
}

func (s *search) kindOf(key api.Key) string {
	if kind, ok := s.snap.Codec().Kinds().ByKey(key.Resource); ok {
		return kind.Kind
	}
	if key.Resource == Directories {
		return "Directory"
	}
	if key.Name == "" {
		return "Cluster"
	}
	return "Member"
}

// past returns t, or the present if t is unknown or in the future.
func (s *search) past(t time.Time) time.Time {
	if t.IsZero() || t.After(s.now) {
		return s.now
	}
	return t
}

// recent reports whether a time is less than d ago. A time from a clock that is far ahead is not.
func (s *search) recent(t time.Time, d time.Duration) bool {
	return s.now.Sub(t) < d && !wallclock.Ahead(t, s.now)
}

// find returns the first finding about an object for the first of the aspects that has one, or nil.
func (s *search) find(key api.Key, aspects ...Aspect) *Finding {
	for _, aspect := range aspects {
		for _, f := range s.of[key] {
			if f.Aspect == aspect {
				return f
			}
		}
	}
	return nil
}

// failure returns why an object does not work at all, or nil.
func (s *search) failure(key api.Key) *Finding {
	return s.find(key, aspectWorking)
}

func (s *search) exists(key api.Key) bool {
	_, ok := s.snap.Get(key)
	return ok
}

// count adds an object to the numbers in the report.
func (s *search) count(resource, namespace string, ready bool) {
	key := keyOf(resource, namespace, "")
	if s.Counts[key] == nil {
		s.Counts[key] = &wherryv1.Count{}
	}
	s.Counts[key].Total++
	if ready {
		s.Counts[key].Ready++
	}
}

// lookup returns an object, or nil. The search retains it, because a few large objects exceed the store's cache. A rule that
// visits each object of a resource once therefore uses each instead.
func (s *search) lookup(key api.Key) api.Object {
	return s.objects.get(key, func() api.Object { return s.snap.Lookup(key) })
}

// get is lookup for a known type.
func get[T api.Object](s *search, key api.Key) T {
	obj, _ := s.lookup(key).(T)
	return obj
}

// each yields the objects of a resource that are not being deleted.
func each[T api.Object](s *search, resource, namespace string) iter.Seq2[api.Key, T] {
	return func(yield func(api.Key, T) bool) {
		for r := range s.snap.Scan(resource, namespace, api.Key{}) {
			obj, err := store.Decode[T](s.snap, r)
			if err != nil || r.Index.Deleting {
				continue
			}
			if !yield(r.Key, obj) {
				return
			}
		}
	}
}

// lastChange returns when an object was last written, apart from its status. A grace period begins then.
func lastChange(obj metav1.Object) time.Time {
	last := obj.GetCreationTimestamp().Time
	for _, m := range obj.GetManagedFields() {
		if m.Time != nil && m.Subresource != "status" {
			last = wallclock.Later(last, m.Time.Time)
		}
	}
	return last
}
