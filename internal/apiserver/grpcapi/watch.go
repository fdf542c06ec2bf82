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

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/guard"
)

// Watch implements wherryv1.ResourcesServer.
func (g *Service) Watch(r *wherryv1.WatchRequest, out grpc.ServerStreamingServer[wherryv1.WatchResponse]) error {
	ctx := out.Context()
	u, t, err := g.call(ctx, r.GetTarget())
	if err != nil {
		return err
	}
	sel, err := selectionOf(r.GetSelection())
	if err != nil {
		return err
	}
	o := api.WatchOptions{
		Selection: sel, ResourceVersion: r.GetResourceVersion(), Bookmarks: r.GetBookmarks(),
		ResourceVersionMatch: metav1.ResourceVersionMatch(r.GetResourceVersionMatch()),
	}
	o.SendInitialEvents = r.InitialEvents
	if o.SendInitialEvents == nil && r.GetSendInitialEvents() {
		o.SendInitialEvents = &r.SendInitialEvents
	}
	st, err := g.s.Watch(ctx, u, t, o)
	if err != nil {
		return err
	}
	defer st.Stop()
	if s := r.GetTimeoutSeconds(); s > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Duration(s)*time.Second)
		defer cancel()
	}
	k, _ := g.s.Kinds().Resource(t.Group, t.Version, t.Resource)
	ended := make(chan error, 1)
	unread := make(chan struct{})
	// Send blocks until the call ends if the client does not read. So the handler
	// does not wait for this goroutine, which ends after the handler returns.
	go func() { ended <- guard.Call(g.s.Log(), func() error { return g.sendEvents(ctx, st, k, out, unread) }) }()
	select {
	case err := <-ended:
		return err
	case <-unread:
		return g.errUnread()
	}
}

func (g *Service) errUnread() error {
	return apierr.New(apierr.ErrTimeout, "the watch has ended: events were not read for %s", g.Unread)
}

// sendEvents sends the events of a watch until the watch ends. It closes unread
// if the client takes too long to read.
func (g *Service) sendEvents(
	ctx context.Context, st api.Stream, k *api.Kind, out grpc.ServerStreamingServer[wherryv1.WatchResponse], unread chan<- struct{},
) error {
	late := time.AfterFunc(g.Unread, func() { close(unread) })
	for late.Stop() {
		events, err := st.Next(ctx)
		if err != nil && out.Context().Err() == nil && errors.Is(err, context.DeadlineExceeded) {
			return nil // the timeout that the client requested has passed
		}
		if err != nil {
			return err
		}
		late.Reset(g.Unread)
		for _, e := range events {
			m, err := g.event(k, e)
			if err == nil {
				err = out.Send(m)
			}
			if err != nil {
				late.Stop()
				return err
			}
		}
	}
	return g.errUnread()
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
}

// event returns the message for an event, which is encoded once for all
// watchers. The encoded bytes are stored as the message's unknown fields; see
// Codec.
func (g *Service) event(k *api.Kind, e api.WatchEvent) (*wherryv1.WatchResponse, error) {
	if e.Type == api.Bookmark {
		return watchMessage(k, e)
	}
	id := eventID{k, e.Record.Key, e.Revision, e.Type}
	b := g.frames.Get(id)
	if b == nil {
		m, err := watchMessage(k, e)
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

func watchMessage(k *api.Kind, e api.WatchEvent) (*wherryv1.WatchResponse, error) {
	m := &wherryv1.WatchResponse{Type: eventType(e.Type)}
	var err error
	if e.Type != api.Bookmark {
		m.Object, err = k.Any(e.Record)
		return m, err
	}
	mark := k.New()
	mark.SetResourceVersion(strconv.FormatUint(e.Revision, 10))
	if e.InitialEnd {
		mark.SetAnnotations(map[string]string{metav1.InitialEventsAnnotationKey: "true"})
	}
	mark.GetObjectKind().SetGroupVersionKind(k.GVK())
	m.Object, err = api.ObjectAny(mark)
	return m, err
}
