package endpoints

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// ObjectsIdentity declares the controller that Objects returns.
var ObjectsIdentity = reconcile.NewIdentity("endpoint").Allow("create update delete", "", "endpoints")

const (
	objectsResource = "endpoints"
	// objectManagedBy is the label of the Endpoints objects that this controller
	// writes.
	objectManagedBy  = "endpoints.kubernetes.io/managed-by"
	objectManager    = "endpoint-controller"
	leaderAnnotation = "control-plane.alpha.kubernetes.io/leader"
	maxAddresses     = 1000
	truncated        = "truncated"
	// minInterval is the minimum time between two writes of one object.
	minInterval = time.Second
)

// objects writes Endpoints objects. It has a single worker, so next needs no
// lock.
type objects struct {
	w reconcile.Writer
	// next holds the earliest time of the next write of each object. An Endpoints
	// object contains all addresses of its Service, so a rollout of many pods must
	// not write it once per pod.
	next map[reconcile.Key]time.Time
}

// Objects returns the controller of Endpoints objects. It reads the slices that
// New's controller writes, not the pods.
func Objects(w reconcile.Writer) reconcile.Controller {
	o := &objects{w: w, next: map[reconcile.Key]time.Time{}}
	return reconcile.Controller{
		Name: ObjectsIdentity.Name, Reconcile: o.reconcile,
		Inputs: []reconcile.Input{{Resource: "services"}, {Resource: resource, Keys: ofServiceSlice},
			{Resource: objectsResource, Keys: ofManagedObject}},
	}
}

// ofServiceSlice ignores the deletion of a slice that has outlived its Service. By then, the Service's name may belong to an Endpoints
// object that a user wrote.
func ofServiceSlice(e store.Event, s *store.Snapshot) []reconcile.Key {
	keys := ofSlice(managedBy)(e, s)
	if e.New != nil {
		return keys
	}
	return slices.DeleteFunc(keys, func(k reconcile.Key) bool {
		_, hasService := s.Get(api.Key{Resource: "services", Namespace: k.Namespace, Name: k.Name})
		return !hasService
	})
}

func ofManagedObject(e store.Event, _ *store.Snapshot) []reconcile.Key {
	r := cmp.Or(e.New, e.Old)
	wasManaged := e.Old != nil && e.Old.Index.Labels[objectManagedBy] == objectManager
	if r.Index.Labels[objectManagedBy] != objectManager && !wasManaged {
		return nil
	}
	return []reconcile.Key{reconcile.KeyOf(r)}
}

func (o *objects) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	old, err := store.Get[*corev1.Endpoints](s, api.Key{Resource: objectsResource, Namespace: key.Namespace, Name: key.Name})
	if err != nil && !errors.Is(err, apierr.ErrNotFound) {
		return 0, err
	}
	svc, err := store.Get[*corev1.Service](s, api.Key{Resource: "services", Namespace: key.Namespace, Name: key.Name})
	if errors.Is(err, apierr.ErrNotFound) {
		delete(o.next, key)
		return 0, o.remove(ctx, old)
	} else if err != nil {
		return 0, err
	}
	if svc.DeletionTimestamp != nil || len(svc.Spec.Selector) == 0 || svc.Spec.Type == corev1.ServiceTypeExternalName {
		return 0, nil // the user manages its Endpoints object, if any
	}
	if wait := time.Until(o.next[key]); wait > 0 {
		return wait, nil
	}
	parts, err := slicesOf(s, key, managedBy)
	if err != nil || len(parts) == 0 {
		return 0, err // the first slice triggers another round
	}
	want := object(svc, parts)
	if old == nil {
		_, err = o.w.Create(ctx, want.DeepCopy())
	} else if _, over := old.Annotations[corev1.EndpointsOverCapacity]; over == (want.Annotations != nil) &&
		equality.Semantic.DeepEqual(old.Subsets, want.Subsets) && equality.Semantic.DeepEqual(old.Labels, want.Labels) {
		return 0, nil
	} else {
		next := old.DeepCopy()
		next.Subsets = want.DeepCopy().Subsets
		next.Labels = want.Labels
		delete(next.Annotations, corev1.EndpointsOverCapacity)
		for k, v := range want.Annotations {
			metav1.SetMetaDataAnnotation(&next.ObjectMeta, k, v)
		}
		_, err = o.w.Update(ctx, next)
	}
	if err == nil {
		o.next[key] = time.Now().Add(minInterval)
	}
	return 0, err
}

// remove deletes the Endpoints object of a deleted Service, even if a user wrote
// the object. It keeps objects that old programs use for leader election, which
// have no Service.
func (o *objects) remove(ctx context.Context, old *corev1.Endpoints) error {
	if old == nil || old.Annotations[leaderAnnotation] != "" {
		return nil
	}
	key := api.Key{Resource: objectsResource, Namespace: old.Namespace, Name: old.Name}
	err := o.w.Delete(ctx, key, metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(old.UID))})
	if errors.Is(err, apierr.ErrNotFound) {
		return nil
	}
	return err
}

// object returns the Endpoints object with the contents of a Service's slices
// of its primary family.
func object(svc *corev1.Service, parts []*discoveryv1.EndpointSlice) *corev1.Endpoints {
	out := &corev1.Endpoints{ObjectMeta: metav1.ObjectMeta{Namespace: svc.Namespace, Name: svc.Name, Labels: map[string]string{}}}
	maps.Copy(out.Labels, svc.Labels)
	delete(out.Labels, corev1.IsHeadlessService)
	if svc.Spec.ClusterIP == corev1.ClusterIPNone {
		out.Labels[corev1.IsHeadlessService] = ""
	}
	out.Labels[objectManagedBy] = objectManager
	parts = slices.DeleteFunc(slices.Clone(parts), func(p *discoveryv1.EndpointSlice) bool {
		return slices.Index(svc.Spec.IPFamilies, corev1.IPFamily(p.AddressType)) != 0
	})
	out.Subsets = subsets(parts, len(svc.Spec.Ports) == 0)
	if truncate(out.Subsets) {
		out.Subsets = slices.DeleteFunc(out.Subsets, func(s corev1.EndpointSubset) bool {
			return len(s.Addresses)+len(s.NotReadyAddresses) == 0
		})
		out.Annotations = map[string]string{corev1.EndpointsOverCapacity: truncated}
	}
	return out
}

// subsets returns one subset for each list of ports, sorted by port number. It
// omits terminating pods, and endpoints without ports unless the Service has no
// ports.
func subsets(parts []*discoveryv1.EndpointSlice, portless bool) []corev1.EndpointSubset {
	var out []corev1.EndpointSubset
	seen := map[string]bool{} // an endpoint that moves between slices is briefly in both
	for _, p := range parts {
		lacksPorts := len(p.Ports) == 0 && !portless
		lacksNumber := slices.ContainsFunc(p.Ports, func(p discoveryv1.EndpointPort) bool { return p.Port == nil })
		if lacksPorts || lacksNumber {
			continue
		}
		ports := objectPorts(p.Ports)
		i := slices.IndexFunc(out, func(s corev1.EndpointSubset) bool { return equality.Semantic.DeepEqual(s.Ports, ports) })
		if i < 0 {
			i = len(out)
			out = append(out, corev1.EndpointSubset{Ports: ports})
		}
		for j := range p.Endpoints {
			e := &p.Endpoints[j]
			id := identity(e)
			if id == "" || seen[id] {
				continue
			}
			seen[id] = true
			switch c := e.Conditions; {
			case c.Ready == nil || *c.Ready:
				out[i].Addresses = append(out[i].Addresses, address(e))
			case c.Terminating == nil || !*c.Terminating:
				out[i].NotReadyAddresses = append(out[i].NotReadyAddresses, address(e))
			}
		}
	}
	out = slices.DeleteFunc(out, func(s corev1.EndpointSubset) bool { return len(s.Addresses)+len(s.NotReadyAddresses) == 0 })
	for _, s := range out {
		slices.SortFunc(s.Addresses, byAddress)
		slices.SortFunc(s.NotReadyAddresses, byAddress)
	}
	slices.SortFunc(out, func(a, b corev1.EndpointSubset) int {
		return slices.CompareFunc(a.Ports, b.Ports, func(a, b corev1.EndpointPort) int {
			return cmp.Or(cmp.Compare(a.Port, b.Port), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Protocol, b.Protocol))
		})
	})
	return out
}

func objectPorts(ports []discoveryv1.EndpointPort) []corev1.EndpointPort {
	var out []corev1.EndpointPort
	for _, p := range ports {
		out = append(out, corev1.EndpointPort{Name: *p.Name, Port: *p.Port, Protocol: *p.Protocol, AppProtocol: p.AppProtocol})
	}
	return out
}

func address(e *discoveryv1.Endpoint) corev1.EndpointAddress {
	out := corev1.EndpointAddress{IP: e.Addresses[0], NodeName: e.NodeName, TargetRef: e.TargetRef}
	if e.Hostname != nil {
		out.Hostname = *e.Hostname
	}
	return out
}

func byAddress(a, b corev1.EndpointAddress) int {
	return cmp.Or(cmp.Compare(a.IP, b.IP), cmp.Compare(uid(a), uid(b)))
}

func uid(a corev1.EndpointAddress) string {
	if a.TargetRef == nil {
		return ""
	}
	return string(a.TargetRef.UID)
}

// truncate keeps at most maxAddresses addresses, preferring ready addresses,
// and reports whether it dropped any.
func truncate(all []corev1.EndpointSubset) bool {
	left := maxAddresses
	cut := func(list *[]corev1.EndpointAddress) (more bool) {
		n := min(left, len(*list))
		more = n < len(*list)
		*list = (*list)[:n]
		left -= n
		return more
	}
	more := false
	for i := range all {
		more = cut(&all[i].Addresses) || more
	}
	for i := range all {
		more = cut(&all[i].NotReadyAddresses) || more
	}
	return more
}
