package apiserver

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"unicode/utf8"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/apiserver/patch"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// eventBytes bounds the size of the Events in one command.
const eventBytes = 256 << 10

// PutEvents creates and updates Events in batches, so that each Event does not
// cost its own Raft entry. It takes ownership of the objects. An event that
// cannot be stored (its namespace is missing, terminating or full, it is invalid, or
// its name belongs to another object's event) is dropped and reported in the
// error; the remaining events are stored.
func (d *Direct) PutEvents(ctx context.Context, events []*corev1.Event) error {
	s := d.s
	k, err := resolve(s.Kinds(), api.Target{Version: "v1", Resource: "events"}, "create")
	if err != nil {
		return err
	}
	if err := s.Authorize(d.user, api.Target{Version: "v1", Resource: "events"}, "create"); err != nil {
		return err
	}
	var refused []error
	var batch []*api.Record
	size := 0
	commit := func() error {
		failed, err := s.writer.putEvents(ctx, admission.EventWriter{User: d.user, Node: nodeOf(d.user)}, batch)
		refused = append(refused, failed...)
		batch = nil
		size = 0
		return err
	}
	for _, e := range newest(events) {
		r, err := s.writer.eventRecord(k, nodeOf(d.user), e)
		if err != nil {
			refused = append(refused, err)
			continue
		}
		size += len(r.Bytes)
		if size > eventBytes && len(batch) > 0 {
			if err := commit(); err != nil {
				return err
			}
			size = len(r.Bytes)
		}
		batch = append(batch, r)
	}
	if err := commit(); err != nil {
		return err
	}
	if len(refused) > 0 {
		return fmt.Errorf("%d of %d events dropped, the first: %w", len(refused), len(events), refused[0])
	}
	return nil
}

// newest keeps only the last of several events with the same name.
func newest(events []*corev1.Event) []*corev1.Event {
	last := map[api.Key]int{}
	for i, e := range events {
		last[api.Key{Namespace: e.Namespace, Name: e.Name}] = i
	}
	var out []*corev1.Event
	for i, e := range events {
		if last[api.Key{Namespace: e.Namespace, Name: e.Name}] == i {
			out = append(out, e)
		}
	}
	return out
}

// eventRecord checks and encodes an Event. node is its sender, or "" if that is not a node.
func (s *storeWriter) eventRecord(k *api.Kind, node string, e *corev1.Event) (*api.Record, error) {
	if e.UID == "" {
		s.freshMeta(k, e)
		generateName(e)
	}
	if err := checkEventIdentity(k, e); err != nil {
		return nil, err
	}
	e.ResourceVersion = ""
	if k.Default != nil {
		k.Default(e)
	}
	if node != "" {
		e.Source.Host = node
		e.ManagedFields = nil
		if err := admission.RestrictNode(&admission.Request{Node: node, Kind: k, Operation: admission.Create, Object: e}); err != nil {
			return nil, err
		}
	}
	if err := patch.CheckValues(k, e); err != nil {
		return nil, err
	}
	if errs := k.ValidateWrite(e, nil, ""); len(errs) > 0 {
		return nil, apierr.Invalid("Event", e.Name, errs)
	}
	return k.Record(e)
}

// checkEventIdentity limits the name and the uid. The sender chooses the uid, by which it later updates the Event's count.
func checkEventIdentity(k *api.Kind, e *corev1.Event) error {
	const maxUID = 64
	if err := checkName(&admission.Request{Kind: k, Object: e}); err != nil {
		return err
	}
	if len(e.UID) <= maxUID && utf8.ValidString(string(e.UID)) {
		return nil
	}
	problem := fmt.Sprintf("must be UTF-8 of at most %d bytes", maxUID)
	cause := field.Invalid(field.NewPath("metadata", "uid"), field.OmitValueType{}, problem)
	return apierr.Invalid("Event", e.Name, field.ErrorList{cause})
}

// putEvents commits a batch and returns an error for each event that was
// refused.
func (s *storeWriter) putEvents(ctx context.Context, from admission.EventWriter, batch []*api.Record) (refused []error, err error) {
	if len(batch) == 0 {
		return nil, nil
	}
	tries := 0
	err = s.attempt(ctx, api.Key{}, func(snap *store.Snapshot) (bool, error) {
		c := store.Command{Priority: store.PriorityUpdate} // Events tell about a full disk
		refused = nil
		tries++
		places := map[string]bool{}
		checkRoom := roomChecker(snap, from)
		for _, r := range batch {
			change, err := putEvent(snap, from.Node, r)
			if isNew := change != nil && change.If.Absent; isNew {
				err = checkRoom(r)
			}
			switch {
			case err != nil:
				refused = append(refused, err)
			case change != nil:
				c.Changes = append(c.Changes, *change)
				places[r.Namespace] = true
			}
		}
		refusedAtFirstTry := len(refused) > 0 && tries == 1
		if refusedAtFirstTry || len(c.Changes) == 0 {
			return false, nil // this replica may be behind: retry with a linearizable read
		}
		for ns := range places {
			c.Changes = append(c.Changes, sameNamespace(snap, ns))
		}
		_, err := s.store.Commit(ctx, c)
		return err == nil, err
	})
	return refused, err
}

// roomChecker returns a function that checks the room for a new Event, and remembers its results. A tenant can cause Events without
// end, by replacing its objects.
func roomChecker(snap *store.Snapshot, from admission.EventWriter) func(*api.Record) error {
	type room struct {
		namespace string
		isAlarm   bool
	}
	results := map[room]error{}
	return func(r *api.Record) error {
		key := room{r.Namespace, admission.IsAlarm(r.Index.Fields.Get("type"), r.Index.Fields.Get("source"))}
		if _, checked := results[key]; !checked {
			results[key] = admission.CheckRoomForEvents(snap, key.namespace, from, key.isAlarm)
		}
		return results[key]
	}
}

// putEvent returns the change that writes an event, or nil if the event is
// already stored. It fails if the namespace does not accept new objects.
func putEvent(snap *store.Snapshot, node string, r *api.Record) (*store.Change, error) {
	ns, err := store.Get[*corev1.Namespace](snap, api.Key{Resource: "namespaces", Name: r.Namespace})
	if err != nil {
		return nil, err
	}
	if ns.DeletionTimestamp != nil {
		return nil, apierr.Forbidden("events", r.Name, errors.New("its namespace is being terminated"))
	}
	was, ok := snap.Get(r.Key)
	switch {
	case !ok:
		return &store.Change{Op: store.Put, If: store.Cond{Absent: true}, Key: r.Key, Record: r}, nil
	case was.UID != r.UID, node != "" && !sentBy(snap, was, node):
		return nil, apierr.AlreadyExists("events", r.Name)
	case bytes.Equal(was.Full(), r.Full()):
		return nil, nil
	}
	return &store.Change{Op: store.Put, If: store.Cond{UID: r.UID}, Key: r.Key, Record: r}, nil
}

// sentBy reports whether a node is the source of a stored Event.
func sentBy(snap *store.Snapshot, r *api.Record, node string) bool {
	e, err := store.Decode[*corev1.Event](snap, r)
	return err == nil && e.Source.Host == node
}
