package apiserver

import (
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// Protections depend on writes of a status and on deletions, so other writes may not fill an object up to the store's limit.
// These are the bytes that they must leave free.
const (
	// roomAfterNode lets an administrator taint a Node that the node has filled.
	roomAfterNode = 64 << 10
	// roomAfterUser lets the control plane delete an object, reseal a Secret, and record that a pod has lost its address.
	roomAfterUser = 32 << 10
)

// checkRoom returns an error if a record leaves too little room for later writes. node is "" for other users.
func checkRoom(node string, r *api.Record) error {
	limit := store.Limits{}.WithDefaults().CommandBytes - roomAfterUser
	if node != "" {
		limit = store.Limits{}.WithDefaults().CommandBytes - roomAfterNode
	}
	if size := store.EncodedLen(r); size > limit {
		return apierr.TooLarge("an object of %d bytes is over the limit of %d", size, limit)
	}
	return nil
}

// fitRecord returns the record of asked.Object, which will replace was, or the error of checkRoom. To make the object fit, it may
// give asked.Object the old managed fields.
func fitRecord(asked *admission.Request, was *api.Record, w write) (*api.Record, error) {
	next, err := asked.Kind.Record(asked.Object)
	if err != nil || checkRoom(asked.Node, next) == nil {
		return next, err
	}
	// The managed fields were encoded again, and a client can choose entries that grow by any amount in that step. As in
	// Kubernetes, an update matters more than the record of its owner.
	if !w.applied && ownersLen(asked.Object) > ownersLen(asked.Old) {
		asked.Object.SetManagedFields(asked.Old.GetManagedFields())
		if next, err = asked.Kind.Record(asked.Object); err != nil {
			return nil, err
		}
	}
	switch {
	case w.brief, asked.Subresource == "status" && asked.Node == "":
		return next, nil // the room is meant for these writes
	case store.EncodedLen(next) <= store.EncodedLen(was):
		return next, nil // such as the removal of a finalizer after a status has used the room
	default:
		return next, checkRoom(asked.Node, next)
	}
}

// ownersLen returns the size of an object's managed fields.
func ownersLen(obj api.Object) (n int) {
	for _, entry := range obj.GetManagedFields() {
		n += entry.Size()
	}
	return n
}
