package kubeapi

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/kubeapi/render"
	"github.com/wherry-project/wherry/internal/kubeapi/streaming"
)

// watchTime is the minimum duration of a watch without a timeout. A random time
// of up to the same length is added, so that clients do not all reconnect at
// once.
const watchTime = 30 * time.Minute

// watch responds with a stream of events.
func (h *objectHandler) watch(c *call) error {
	k, err := h.kind(c)
	if err != nil {
		return err
	}
	f, err := c.form(k, render.Table, render.Partial, render.PartialList)
	if err != nil {
		return err
	}
	if f.Media == api.MediaYAML {
		return apierr.NotAcceptable("only the following media types are accepted: %s, %s;stream=watch", api.MediaJSON, api.MediaProtobuf)
	}
	f.Pretty = false
	if f.As == render.PartialList {
		f.As = render.Partial
	}
	q := c.r.URL.Query()
	q.Set("watch", "true") // the deprecated watch path implies it
	o, sel, err := listOptions(q)
	if err != nil {
		return err
	}
	limit := watchTime + rand.N(watchTime)
	if o.TimeoutSeconds != nil && *o.TimeoutSeconds > 0 {
		limit = time.Duration(min(*o.TimeoutSeconds, int64(24*time.Hour/time.Second))) * time.Second
	}
	ctx, cancel := context.WithTimeout(c.r.Context(), limit)
	defer cancel()
	stream, err := h.api.Watch(ctx, c.user, c.path.Target, api.WatchOptions{
		Selection: sel, ResourceVersion: o.ResourceVersion, ResourceVersionMatch: o.ResourceVersionMatch,
		Bookmarks: o.AllowWatchBookmarks, SendInitialEvents: o.SendInitialEvents,
	})
	if errors.Is(err, apierr.ErrExpired) {
		stream = expiredStream{err}
	} else if err != nil {
		return err
	}
	defer stream.Stop()
	if k.Deprecated != "" {
		c.reply.warn = append(c.reply.warn, k.Deprecated)
	}
	leave := h.metrics.watching(c, h.api.Codec().Kinds())
	defer leave()
	return h.events(ctx, c, stream, f, k)
}

// expiredStream is a watch whose revision is too old. As in Kubernetes, the response has status 200 and one ERROR event:
// after status 410, client-go's RetryWatcher would retry the same revision for ever.
type expiredStream struct{ err error }

// Next implements api.Stream.
func (s expiredStream) Next(context.Context) ([]api.WatchEvent, error) { return nil, s.err }

// Stop implements api.Stream.
func (expiredStream) Stop() {}

// out is the destination of a watch's frames.
type out struct {
	// write sends a batch of frames and flushes.
	write func(frames [][]byte) error
}

// events sends events until the watch ends, its timeout passes or the client
// disconnects.
func (h *objectHandler) events(ctx context.Context, c *call, stream api.Stream, f render.Form, k *api.Kind) error {
	if streaming.IsWebSocket(c.r) {
		return c.reply.upgraded(streaming.Events(ctx, c.reply.w, c.r, c.reply.readWait,
			func(ctx context.Context, send func([]byte, bool) error) error {
				return h.frames(ctx, stream, f, k, out{func(frames [][]byte) error {
					for _, b := range frames {
						binary := f.Media == api.MediaProtobuf
						if binary {
							b = b[4:] // a message has its own length, so drop the prefix
						}
						if err := send(b, binary); err != nil {
							return err
						}
					}
					return nil
				}})
			}))
	}
	rc := http.NewResponseController(c.reply.w)
	c.reply.w.Header().Set("Content-Type", f.StreamType())
	c.reply.writeWarnings()
	c.reply.w.WriteHeader(http.StatusOK)
	if err := rc.Flush(); err != nil {
		return err
	}
	return h.frames(ctx, stream, f, k, out{func(frames [][]byte) error {
		return c.reply.send(func() error {
			for _, b := range frames {
				if _, err := c.reply.w.Write(b); err != nil {
					return err
				}
			}
			return rc.Flush()
		})
	}})
}

// frames encodes and sends the events of a watch. If the watch ends for another
// reason than its timeout or the client, the last frame holds the error.
func (h *objectHandler) frames(ctx context.Context, stream api.Stream, f render.Form, k *api.Kind, to out) error {
	var frames [][]byte
	for {
		events, err := stream.Next(ctx)
		if err != nil {
			if ctx.Err() != nil && apierr.KindOf(err) == apierr.ErrTimeout {
				return nil
			}
			return to.last(f, err)
		}
		for len(events) > 0 {
			size := 0
			for len(events) > 0 && size < pieceBytes {
				b, err := h.render.Frame(f, k, events[0])
				if err != nil {
					return errors.Join(err, to.last(f, err))
				}
				frames = append(frames, b)
				events = events[1:]
				size += len(b)
				f.NoHeaders = true // column definitions are sent only once
			}
			if err := to.write(frames); err != nil {
				return err
			}
			clear(frames) // frames are shared: do not keep them alive while the watch is idle
			frames = frames[:0]
		}
	}
}

// pieceBytes bounds the events, in bytes, that are encoded before they are
// written, except that one event may be larger. So a client that does not read
// holds little memory.
const pieceBytes = 32 << 10

// last sends the error that ended a watch.
func (o out) last(f render.Form, why error) error {
	st := apierr.StatusOf(why)
	f.As = render.Unconverted
	b, err := render.ErrorFrame(f, &st)
	if err != nil {
		return err
	}
	return o.write([][]byte{b})
}
