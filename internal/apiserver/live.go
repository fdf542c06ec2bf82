package apiserver

import (
	"context"
	"errors"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/store"
)

// Node heartbeats are not stored. When a client reads a node or its lease, the
// server fills in the time of the last heartbeat that this replica received and
// keeps the stored resource version. Watchers only see stored changes.

// leaseSeconds is the leaseDurationSeconds of node leases: how long a node may
// go without a heartbeat.
const leaseSeconds = 40

// withHeartbeat fills the latest heartbeat into the record of a Node or a node's
// Lease. It returns other records unchanged.
func (s *storeReader) withHeartbeat(r *api.Record) *api.Record {
	nodes := r.Resource == "nodes"
	nodeLease := r.Resource == "leases.coordination.k8s.io" && r.Namespace == corev1.NamespaceNodeLease
	showsHeartbeat := nodes || nodeLease
	if s.lastHeartbeat == nil || !showsHeartbeat {
		return r
	}
	at, ok := s.lastHeartbeat(r.Name)
	if !ok {
		return r
	}
	stored, err := s.codec.Decode(r)
	if err != nil {
		return r // the next decode reports the error
	}
	shown := stored.DeepCopyObject().(api.Object)
	switch o := shown.(type) {
	case *corev1.Node:
		setHeartbeatTimes(&o.Status, metav1.Time{Time: at.Truncate(time.Second)})
	case *coordinationv1.Lease:
		if o.Spec.RenewTime == nil || outdated(o.Spec.RenewTime.Time, at) {
			o.Spec.RenewTime = &metav1.MicroTime{Time: at.Truncate(time.Microsecond)}
		}
	}
	k, _ := s.codec.Kinds().Of(shown)
	next, err := k.Record(shown)
	if err != nil {
		return r
	}
	next.Revision = r.Revision
	return next
}

// outdated reports whether a heartbeat replaces a stored time, which is older or comes from a wrong clock.
func outdated(stored, heartbeat time.Time) bool {
	return stored.Before(heartbeat) || wallclock.Ahead(stored, heartbeat)
}

// setHeartbeatTimes updates the heartbeat times of a node's conditions. It skips conditions
// that are Unknown: the control plane set them when the heartbeats stopped.
func setHeartbeatTimes(st *corev1.NodeStatus, at metav1.Time) {
	for i := range st.Conditions {
		c := &st.Conditions[i]
		if c.Status != corev1.ConditionUnknown && outdated(c.LastHeartbeatTime.Time, at.Time) {
			c.LastHeartbeatTime = at
		}
	}
}

// keepLease creates the lease of a node. If the lease exists and belongs to a
// deleted node of the same name, the current node becomes the owner. keepLease
// does nothing if the namespace for node leases is missing.
func (d *Direct) keepLease(ctx context.Context, node *corev1.Node) error {
	t := api.Target{Group: "coordination.k8s.io", Version: "v1", Resource: "leases", Namespace: corev1.NamespaceNodeLease, Name: node.Name}
	snap, err := d.s.store.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return err
	}
	key := api.Key{Resource: "leases.coordination.k8s.io", Namespace: t.Namespace, Name: t.Name}
	if r, ok := snap.Get(key); ok && len(r.Index.Owners) == 1 && r.Index.Owners[0] == string(node.UID) {
		return nil
	}
	k, err := d.s.authorizedKind(d.user, t, "update")
	if err != nil {
		return err
	}
	if err := d.s.Authorize(d.user, t, "create"); err != nil {
		return err
	}
	owners := []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: node.Name, UID: node.UID}}
	_, err = d.s.writer.insert(ctx, d.user, k, newLease(node.Name, owners, d.s.now()), api.WriteOptions{}, false)
	if errors.Is(err, apierr.ErrAlreadyExists) {
		_, err = d.s.writer.modify(ctx, d.user, k, write{target: t, change: func(old api.Object) (api.Object, []string, error) {
			lease := old.DeepCopyObject().(*coordinationv1.Lease)
			lease.OwnerReferences = owners
			return lease, nil, nil
		}})
	}
	if apierr.KindOf(err) == apierr.ErrNotFound || errors.Is(err, apierr.ErrForbidden) {
		return nil // the namespace is deleted or terminating
	}
	return err
}

func newLease(node string, owners []metav1.OwnerReference, now time.Time) *coordinationv1.Lease {
	seconds := int32(leaseSeconds)
	return &coordinationv1.Lease{
		ObjectMeta: metav1.ObjectMeta{Namespace: corev1.NamespaceNodeLease, Name: node, OwnerReferences: owners},
		Spec: coordinationv1.LeaseSpec{
			HolderIdentity: &node, LeaseDurationSeconds: &seconds,
			RenewTime: &metav1.MicroTime{Time: now.Truncate(time.Microsecond)},
		},
	}
}
