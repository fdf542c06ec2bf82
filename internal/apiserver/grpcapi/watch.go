package grpcapi

import (
	"context"
	"errors"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/guard"
)

// Watch implements wherryv1.ResourcesServer.
func (g *Service) Watch(r *wherryv1.WatchRequest, out grpc.ServerStreamingServer[wherryv1.WatchResponse]) error {
	ctx := out.Context()
	c, err := g.begin(ctx, r.GetTarget(), r.GetFormat())
	if err != nil {
		return err
	}
	sel, err := selectionOf(r.GetSelection())
	if err != nil {
		return err
	}
	st, err := g.s.Watch(ctx, c.user, c.target, api.WatchOptions{
		Selection:            sel,
		ResourceVersion:      r.GetResourceVersion(),
		ResourceVersionMatch: spelled(matches, r.GetResourceVersionMatch()),
		Bookmarks:            r.GetBookmarks(),
		SendInitialEvents:    r.InitialEvents,
	})
	if err != nil {
		return blameList(r.GetResourceVersion(), "", r.GetSelection() != nil, err)
	}
	defer st.Stop()
	if timeout := r.GetTimeout().AsDuration(); timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	k, _ := g.s.Kinds().Resource(c.target.Group, c.target.Version, c.target.Resource)
	return g.stream("events", func(unread *time.Timer) error {
		for {
			events, err := st.Next(ctx)
			if out.Context().Err() == nil && errors.Is(err, context.DeadlineExceeded) {
				return nil // the timeout that the client requested has passed
			}
			if err != nil {
				return err
			}
			unread.Reset(g.Unread)
			err = g.sendEvents(c.encoder, k, events, out)
			unread.Stop()
			if err != nil {
				return err
			}
		}
	})
}

// stream runs the body of a streaming call. The body starts the timer before it sends messages, and stops it afterwards.
// If the timer fires, the call ends. Send blocks until then if the client does not read, so the body has a goroutine
// of its own, which may end after the call.
func (g *Service) stream(messages string, body func(unread *time.Timer) error) error {
	unread := time.NewTimer(g.Unread)
	unread.Stop()
	ended := make(chan error, 1)
	go func() { ended <- guard.Call(g.s.Log(), func() error { return body(unread) }) }()
	select {
	case err := <-ended:
		return err
	case <-unread.C:
		return apierr.New(apierr.ErrTimeout, "the call has ended: its %s were not read for %s", messages, g.Unread)
	}
}

func (g *Service) sendEvents(
	enc encoder, k *api.Kind, events []api.WatchEvent, out grpc.ServerStreamingServer[wherryv1.WatchResponse],
) error {
	for _, e := range events {
		m, err := g.event(enc, k, e)
		if err != nil {
			return err
		}
		if err := out.Send(m); err != nil {
			return err
		}
	}
	return nil
}

func eventType(t api.EventType) wherryv1.EventType {
	switch t {
	case api.Added:
		return wherryv1.EventType_EVENT_TYPE_ADDED
	case api.Modified:
		return wherryv1.EventType_EVENT_TYPE_MODIFIED
	case api.Deleted:
		return wherryv1.EventType_EVENT_TYPE_DELETED
	case api.Bookmark:
		return wherryv1.EventType_EVENT_TYPE_BOOKMARK
	}
	return wherryv1.EventType_EVENT_TYPE_UNSPECIFIED
}

// eventID is the cache key of an encoded event.
type eventID struct {
	kind     *api.Kind
	key      api.Key
	revision uint64
	typ      api.EventType
	json     bool
}

// event returns the message for an event, which is encoded once for all
// watchers. The encoded bytes are stored as the message's unknown fields; see
// Codec.
func (g *Service) event(enc encoder, k *api.Kind, e api.WatchEvent) (*wherryv1.WatchResponse, error) {
	if e.Type == api.Bookmark {
		return watchMessage(enc, k, e)
	}
	id := eventID{k, e.Record.Key, e.Revision, e.Type, enc.json}
	b := g.frames.Get(id)
	if b == nil {
		m, err := watchMessage(enc, k, e)
		if err == nil {
			b, err = proto.Marshal(m)
		}
		if err != nil {
			return nil, err
		}
		b = g.frames.Put(id, b)
	}
	m := &wherryv1.WatchResponse{}
	m.ProtoReflect().SetUnknown(b)
	return m, nil
}

// Codec returns a protobuf codec that sends the bytes of a watch event as the Service encoded them.
// With gRPC's default codec, each watcher would get a copy of these bytes.
func Codec() encoding.CodecV2 { return codec{encoding.GetCodecV2("proto")} }

type codec struct{ encoding.CodecV2 }

// Marshal implements encoding.CodecV2.
func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	if m, ok := v.(*wherryv1.WatchResponse); ok {
		if b := m.ProtoReflect().GetUnknown(); len(b) > 0 {
			return mem.BufferSlice{mem.SliceBuffer(b)}, nil
		}
	}
	return c.CodecV2.Marshal(v)
}

func watchMessage(enc encoder, k *api.Kind, e api.WatchEvent) (*wherryv1.WatchResponse, error) {
	m := &wherryv1.WatchResponse{Type: eventType(e.Type)}
	var err error
	if e.Type != api.Bookmark {
		m.Object, err = enc.record(k, e.Record)
		return m, err
	}
	mark := k.New()
	mark.SetResourceVersion(strconv.FormatUint(e.Revision, 10))
	if e.InitialEnd {
		mark.SetAnnotations(map[string]string{metav1.InitialEventsAnnotationKey: "true"})
	}
	mark.GetObjectKind().SetGroupVersionKind(k.GVK())
	m.Object, err = enc.value(api.Value{Object: mark})
	return m, err
}
