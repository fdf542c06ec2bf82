package admission

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// The usage of a ResourceQuota is held in a record of counters. Each write of an object adds the
// object's usage, in the same command, and the store refuses an addition above the limit. So concurrent
// creates in one namespace do not conflict, and cannot exceed the quota. The quota controller copies the
// counters to the status.

const (
	quotas = "resourcequotas"
	// QuotaUsage is the resource of the records of counters. They have the names of their quotas. The
	// API does not serve them.
	QuotaUsage = "quotausage.internal.wherry"
)

// Quota returns the plug-in that enforces ResourceQuotas. It runs last, on valid objects.
func Quota() Plugin { return Plugin{Name: "ResourceQuota", Admit: chargeQuotas, Release: refundQuotas} }

func chargeQuotas(r *Request) ([]store.Change, error) {
	if r.Object == nil || !r.Kind.Namespaced {
		return nil, nil
	}
	if e, isEvent := r.Object.(*corev1.Event); isEvent {
		return nil, admitEvent(r, e)
	}
	q, isQuota := r.Object.(*corev1.ResourceQuota)
	changes, err := changeUsage(r, r.Object.GetNamespace())
	if isQuota && err == nil {
		var counted []store.Change
		counted, err = recount(r, q)
		changes = append(changes, counted...)
	}
	return changes, err
}

func refundQuotas(r *Request) ([]store.Change, error) {
	if !r.Kind.Namespaced {
		return nil, nil
	}
	removed := *r
	removed.Object = nil
	changes, err := changeUsage(&removed, r.Old.GetNamespace())
	if r.Kind.KeyResource() == quotas && err == nil {
		if usage, ok := r.Snapshot.Get(usageKey(r.Old)); ok {
			changes = append(changes, store.Change{Op: store.Delete, Key: usage.Key})
		}
	}
	return changes, err
}

// changeUsage returns the counter changes of all quotas in a namespace when r.Object replaces r.Old.
// Either object may be nil.
func changeUsage(r *Request, namespace string) ([]store.Change, error) {
	var changes []store.Change
	for record := range r.Snapshot.Scan(quotas, namespace, api.Key{}) {
		q, err := store.Decode[*corev1.ResourceQuota](r.Snapshot, record)
		if err != nil {
			return nil, err
		}
		usage, ok := r.Snapshot.Get(usageKey(q))
		if !ok {
			continue // not counted yet
		}
		if r.Kind.KeyResource() == quotas && r.Old != nil && r.Old.GetUID() == q.UID {
			continue // the quota itself, which recount handles
		}
		if err := checkSpecified(r, q); err != nil {
			return nil, err
		}
		now := uses(q, r.Kind.KeyResource(), r.Object)
		before := uses(q, r.Kind.KeyResource(), r.Old)
		if r.Old != nil && maps.Equal(now, before) {
			continue // most updates change no usage
		}
		used, err := store.Counters(usage)
		if err != nil {
			return nil, err
		}
		add, err := charge(r, q, withoutNamesake(r, q, used), now, before)
		if err != nil {
			return nil, apierr.Forbidden(r.Kind.KeyResource(), r.Object.GetName(), err)
		}
		if len(add) > 0 {
			changes = append(changes, store.Change{Op: store.Add, Key: usage.Key, If: store.Cond{UID: usage.UID}, Add: add})
		}
	}
	return changes, nil
}

// withoutNamesake returns the counters that a write is checked against. A dry run of a create leaves out the
// object that has the name, so that it tells whether the new object could replace the present one.
func withoutNamesake(r *Request, q *corev1.ResourceQuota, used map[string]int64) map[string]int64 {
	if !r.DryRun || r.Operation != Create || r.Object == nil {
		return used
	}
	present := r.Snapshot.Lookup(r.Kind.Key(r.Object.GetNamespace(), r.Object.GetName()))
	if present == nil {
		return used
	}
	rest := maps.Clone(used)
	for name, n := range uses(q, r.Kind.KeyResource(), present) {
		if _, limited := rest[string(name)]; limited {
			rest[string(name)] -= n
		}
	}
	return rest
}

// checkSpecified refuses a new pod that lacks a request or a limit that a quota counts, and a resize that would make a pod lack one.
func checkSpecified(r *Request, q *corev1.ResourceQuota) error {
	pod, isPod := r.Object.(*corev1.Pod)
	old, isUpdate := r.Old.(*corev1.Pod)
	if !isPod || !inScope(q, pod) {
		return nil
	}
	if isUpdate && (r.Subresource != "resize" || unspecified(q, old) != "") { // the pod may be older than the quota
		return nil
	}
	if missing := unspecified(q, pod); missing != "" {
		return apierr.Forbidden("pods", pod.Name, errors.New(messages.QuotaUnspecified(q.Name, missing)))
	}
	return nil
}

// charge returns the amounts that r adds to a quota's counters, or an error if the quota refuses the
// write. now and before are the usages of the new and the old object.
func charge(r *Request, q *corev1.ResourceQuota, used map[string]int64, now, before map[corev1.ResourceName]int64) ([]store.Amount, error) {
	var add []store.Amount
	var requested, has, limited []string
	for _, name := range slices.Sorted(maps.Keys(q.Spec.Hard)) {
		have, ok := used[string(name)]
		n := now[name] - before[name]
		if !ok || n == 0 {
			continue
		}
		hard := q.Spec.Hard[name]
		most := amount(name, hard)
		if isNeverRefused(r, name) {
			most = math.MaxInt64
		}
		if n > 0 && have > most-n {
			requested = append(requested, fmt.Sprintf("%s=%s", name, quantity(name, n, hard)))
			has = append(has, fmt.Sprintf("%s=%s", name, quantity(name, have, hard)))
			limited = append(limited, fmt.Sprintf("%s=%s", name, &hard))
		}
		add = append(add, store.Amount{Counter: string(name), Add: n, Max: most})
	}
	if len(requested) > 0 {
		return nil, errors.New(messages.QuotaExceeded(q.Name, requested, has, limited))
	}
	return add, nil
}

// isNeverRefused reports whether r may exceed the limit on a resource.
func isNeverRefused(r *Request, name corev1.ResourceName) bool {
	if name == objectMemory && r.User.InProcess && r.Operation == Update {
		return true // protections depend on the updates of controllers, such as finalizers, statuses and the addresses in EndpointSlices
	}
	// A node may report a resize that has been taken back since; refusing the report would free nothing.
	_, isPod := r.Object.(*corev1.Pod)
	return isPod && r.Subresource == "status"
}

// countedResources returns the API resources whose objects a quota counts.
func countedResources(s *store.Snapshot, q *corev1.ResourceQuota) map[string]bool {
	resources := map[string]bool{}
	for name := range q.Spec.Hard {
		resources[countedResource(name)] = true
		if strings.HasPrefix(string(name), requests) && strings.Contains(string(name), "/") { // claims use extended resources too
			resources[deviceclaims.Claims] = true
		}
	}
	if resources[claimsObject] { // snapshots take storage too
		resources[snapshots.Resource] = true
	}
	if _, limited := q.Spec.Hard[objectMemory]; limited {
		for resource := range s.Resources() {
			resources[resource] = true
		}
		delete(resources, eventsObject) // admitEvent limits them
	}
	return resources
}

// recount sets the counters and the status of a quota from the objects in its namespace. It does so when
// the quota is created, when its spec changes, and when a status is written without the usage.
func recount(r *Request, q *corev1.ResourceQuota) ([]store.Change, error) {
	if old, ok := r.Old.(*corev1.ResourceQuota); ok && equality.Semantic.DeepEqual(old.Spec, q.Spec) && counted(q) {
		return nil, nil
	}
	total := map[string]int64{}
	for name := range q.Spec.Hard {
		total[string(name)] = 0
	}
	add := func(resource string, obj api.Object) {
		for name, n := range uses(q, resource, obj) {
			total[string(name)] = plus(total[string(name)], n)
		}
	}
	for resource := range countedResources(r.Snapshot, q) {
		if _, ok := r.Snapshot.Codec().Kinds().ByKey(resource); !ok {
			continue
		}
		for record := range r.Snapshot.Scan(resource, q.Namespace, api.Key{}) {
			obj, err := r.Snapshot.Codec().Decode(record)
			if err != nil {
				return nil, err
			}
			add(resource, obj)
		}
	}
	if r.Old == nil {
		add(quotas, q)
	}
	if r.Subresource != "status" || len(q.Status.Hard) == 0 {
		q.Status.Hard = q.Spec.Hard.DeepCopy()
	}
	q.Status.Used = usedOf(q, total)
	return setCounters(r.Snapshot, q, total), nil
}

// setCounters returns the changes that give a quota the counters total, which were counted in s. The quota must be written in the same
// command, so that no correction is applied twice.
func setCounters(s *store.Snapshot, q *corev1.ResourceQuota, total map[string]int64) []store.Change {
	key := usageKey(q)
	put := store.Change{Op: store.Put, If: store.Cond{Absent: true}, Key: key, Record: store.NewCounters(key, string(q.UID), total)}
	usage, ok := s.Get(key)
	if !ok {
		return []store.Change{put}
	}
	used, err := store.Counters(usage)
	hasSameNames := slices.Equal(slices.Sorted(maps.Keys(used)), slices.Sorted(maps.Keys(total)))
	if err != nil || usage.UID != string(q.UID) || !hasSameNames {
		put.If = store.Cond{Revision: usage.Revision}
		return []store.Change{put}
	}
	// Add the differences, because a compare-and-set would never win against a tenant who keeps writing.
	var corrections []store.Amount
	for _, name := range slices.Sorted(maps.Keys(total)) {
		if total[name] != used[name] {
			corrections = append(corrections, store.Amount{Counter: name, Add: total[name] - used[name], Max: math.MaxInt64})
		}
	}
	if len(corrections) == 0 {
		return nil
	}
	return []store.Change{{Op: store.Add, Key: key, If: store.Cond{UID: usage.UID}, Add: corrections}}
}

// counted reports whether the status of a quota contains the usage of each limited resource.
func counted(q *corev1.ResourceQuota) bool {
	for name := range q.Spec.Hard {
		if _, ok := q.Status.Used[name]; !ok {
			return false
		}
	}
	return true
}

// Used returns the usage of a quota, or false if it has not been counted since its spec changed.
func Used(s *store.Snapshot, q *corev1.ResourceQuota) (corev1.ResourceList, bool) {
	usage, ok := s.Get(usageKey(q))
	if !ok || usage.UID != string(q.UID) {
		return nil, false
	}
	used, err := store.Counters(usage)
	list := usedOf(q, used)
	return list, err == nil && len(list) == len(q.Spec.Hard)
}

// usedOf converts counters to the quantities in a quota's status.
func usedOf(q *corev1.ResourceQuota, used map[string]int64) corev1.ResourceList {
	list := corev1.ResourceList{}
	for name, hard := range q.Spec.Hard {
		if n, ok := used[string(name)]; ok {
			list[name] = *quantity(name, n, hard)
		}
	}
	return list
}

func usageKey(q api.Object) api.Key {
	return api.Key{Resource: QuotaUsage, Namespace: q.GetNamespace(), Name: q.GetName()}
}
