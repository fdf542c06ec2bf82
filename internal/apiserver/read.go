package apiserver

import (
	"context"
	"fmt"
	"iter"
	"strconv"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// Get implements api.Resources.
func (s *Server) Get(ctx context.Context, u api.User, t api.Target, o api.GetOptions) (api.Value, error) {
	k, err := s.authorizedKind(u, t, "get")
	if err != nil {
		return api.Value{}, err
	}
	v, err := s.get(ctx, u, k, t, o)
	// A node may ask for a missing object, which may have been created for another node while the read waited.
	if _, isNode := authz.NodeName(u); isNode && err == nil {
		if err := s.Authorize(u, t, "get"); err != nil {
			return api.Value{}, err
		}
	}
	if err == nil && k.Deprecated != "" {
		v.Warnings = append(v.Warnings, k.Deprecated)
	}
	return v, err
}

func (s *Server) get(ctx context.Context, u api.User, k *api.Kind, t api.Target, o api.GetOptions) (api.Value, error) {
	if k.Computed {
		return s.computed.getComputed(ctx, u, k, t)
	}
	at, err := readAt(o.ResourceVersion, "", 0)
	if err != nil {
		return api.Value{}, err
	}
	snap, err := s.reader.snapshot(ctx, at)
	if err != nil {
		return api.Value{}, err
	}
	st := k.Stored()
	r, ok := snap.Get(st.Key(t.Namespace, t.Name))
	if !ok {
		return api.Value{}, apierr.NotFound(st.KeyResource(), t.Name)
	}
	if t.Subresource == "scale" {
		obj, err := s.codec.DecodeAs(st, r)
		if err == nil {
			obj, err = k.FromStored(ctx, obj)
		}
		if err == nil {
			err = k.CheckReplicas(obj)
		}
		if err != nil {
			return api.Value{}, err
		}
		return api.Value{Object: k.ScaleOf(obj)}, nil
	}
	return s.toRequestVersion(ctx, k, api.Value{Record: s.reader.withHeartbeat(r)}, nil)
}

// readAt returns the consistency level for the resourceVersion of a get or list.
func readAt(rv string, match metav1.ResourceVersionMatch, limit int64) (store.At, error) {
	if rv == "" {
		return store.At{Level: store.Linearizable}, nil
	}
	n, err := strconv.ParseUint(rv, 10, 64)
	if err != nil {
		return store.At{}, apierr.BadRequest("invalid resource version %q: want a decimal number", rv)
	}
	switch {
	case n == 0:
		return store.At{Level: store.Any}, nil
	case match == metav1.ResourceVersionMatchExact, match == "" && limit > 0:
		return store.At{Level: store.Exactly, Revision: n}, nil
	}
	return store.At{Level: store.AtLeast, Revision: n}, nil
}

// tooNewAfter bounds the wait for a revision that this replica has not reached
// yet.
const tooNewAfter = 3 * time.Second

// storeReader reads and selects stored objects. Its callers authorize.
type storeReader struct {
	store         store.Store
	codec         *api.Codec
	now           func() time.Time
	lastHeartbeat func(node string) (time.Time, bool) // see Config.LiveNode
}

// snapshot returns a snapshot of the store. It waits at most tooNewAfter for a
// future revision.
func (s *storeReader) snapshot(ctx context.Context, at store.At) (*store.Snapshot, error) {
	if at.Level != store.AtLeast && at.Level != store.Exactly {
		return s.store.Snapshot(ctx, at)
	}
	short, cancel := context.WithTimeout(ctx, tooNewAfter)
	defer cancel()
	snap, err := s.store.Snapshot(short, at)
	if err != nil && ctx.Err() == nil && short.Err() != nil {
		now, err := s.store.Snapshot(ctx, store.At{Level: store.Any})
		if err != nil {
			return nil, err
		}
		st := apierr.StatusOf(apierr.Timeout(fmt.Sprintf("Too large resource version: %d, current: %d", at.Revision, now.Revision()),
			time.Second))
		st.Details.Causes = append(st.Details.Causes,
			metav1.StatusCause{Type: metav1.CauseTypeResourceVersionTooLarge, Message: "Too large resource version"})
		return nil, apierr.FromStatus(st)
	}
	return snap, err
}

// List implements api.Resources.
func (s *Server) List(ctx context.Context, u api.User, t api.Target, o api.ListOptions) (*api.Page, error) {
	return s.ListWithin(ctx, u, t, o, 0)
}

// ListWithin lists objects. If limit is not 0, a page has at most limit bytes, but
// at least one record.
func (s *Server) ListWithin(ctx context.Context, u api.User, t api.Target, o api.ListOptions, limit int) (*api.Page, error) {
	k, err := s.authorizedKindOfList(u, t, o.Selection, "list")
	if err != nil {
		return nil, err
	}
	var p *api.Page
	if k.Computed {
		p, err = s.computed.listComputed(ctx, u, k, t, o)
	} else if p, err = s.reader.list(ctx, k, t, o, limit); err == nil {
		p, err = s.reader.shownPage(ctx, k, p)
	}
	if err == nil && k.Deprecated != "" {
		p.Warnings = append(p.Warnings, k.Deprecated)
	}
	return p, err
}

// shownPage converts a page to the request version.
func (s *storeReader) shownPage(ctx context.Context, k *api.Kind, p *api.Page) (_ *api.Page, err error) {
	for i, r := range p.Records {
		p.Records[i] = s.withHeartbeat(r)
	}
	p.Kind = k
	p.Records, err = s.codec.View(ctx, k, p.Records...)
	return p, err
}

func (s *storeReader) list(ctx context.Context, k *api.Kind, t api.Target, o api.ListOptions, limit int) (*api.Page, error) {
	if err := checkList(o); err != nil {
		return nil, err
	}
	sel, err := s.selection(ctx, k, t, o.Selection)
	if err != nil {
		return nil, err
	}
	k = k.Stored()
	at, err := readAt(o.ResourceVersion, o.ResourceVersionMatch, o.Limit)
	if err != nil {
		return nil, err
	}
	var after api.Key
	began := s.now()
	if o.Continue != "" {
		c, err := decodeContinue(o.Continue)
		if err != nil {
			return nil, err
		}
		at = store.At{Level: store.Exactly, Revision: c.Revision}
		after = c.after(k)
		began = time.Unix(c.Began, 0)
		if s.now().Sub(began) > continueLife {
			return nil, s.expired(ctx, apierr.Expired("the list began more than %s ago", continueLife), o, after)
		}
	}
	snap, err := s.snapshot(ctx, at)
	if err != nil {
		return nil, s.expired(ctx, err, o, after)
	}
	p := page(k, sel, snap, after, began, o.Limit, limit)
	if sel.custom != nil && sel.custom.err != nil {
		return nil, sel.custom.err
	}
	return p, nil
}

// page returns the records after a key. limit and maxBytes bound the records and
// bytes of the page; 0 means no limit. began is the time at which the first page
// was read.
func page(k *api.Kind, sel matcher, snap *store.Snapshot, after api.Key, began time.Time, limit int64, maxBytes int) *api.Page {
	p := &api.Page{Kind: k, Revision: snap.Revision()}
	size := 0
	for r := range sel.scan(k, snap, after) {
		seen := int64(len(p.Records))
		size += r.Len() + recordOverhead
		atLimit := limit > 0 && seen == limit
		tooLarge := maxBytes > 0 && seen > 0 && size > maxBytes // the first record always fits, or the list would never advance
		if atLimit || tooLarge {
			p.Continue = continueAfter(p.Revision, p.Records[seen-1], began).encode()
			if sel.everything() {
				left := int64(snap.Count(k.KeyResource(), sel.namespace)-before(k, sel, snap, after)) - seen
				p.Remaining = &left
			}
			break
		}
		p.Records = append(p.Records, r)
	}
	return p
}

// recordOverhead estimates the encoded size of a record in addition to its
// object, in bytes.
const recordOverhead = 96

// before returns the number of records on earlier pages.
func before(k *api.Kind, sel matcher, snap *store.Snapshot, after api.Key) int {
	if after.Name == "" {
		return 0
	}
	n := snap.Count(k.KeyResource(), sel.namespace)
	for range snap.Scan(k.KeyResource(), sel.namespace, after) {
		n--
	}
	return n
}

// scan yields the matching records after a key, in order. It looks a record up
// directly if the selection requires one name, and uses the index for pods of
// one node.
func (m matcher) scan(k *api.Kind, snap *store.Snapshot, after api.Key) iter.Seq[*api.Record] {
	return func(yield func(*api.Record) bool) {
		namesAreUnique := m.namespace != "" || !k.Namespaced
		if name, ok := m.exactName(); ok && namesAreUnique {
			records := func(yield func(*api.Record) bool) {
				if r, ok := snap.Get(k.Key(m.namespace, name)); ok && later(r, after) {
					yield(r)
				}
			}
			m.among(records)(yield)
			return
		}
		records := snap.Scan(k.KeyResource(), m.namespace, after)
		if node, ok := m.exact("spec.nodeName"); ok && k.KeyResource() == "pods" && node != "" {
			records = snap.ByField("pods", "spec.nodeName", node)
		}
		for r := range m.among(records) {
			if later(r, after) && !yield(r) {
				return
			}
		}
	}
}

// later reports whether a record comes after a key of its resource.
func later(r *api.Record, after api.Key) bool {
	if after.Name == "" || r.Namespace != after.Namespace {
		return after.Name == "" || r.Namespace > after.Namespace
	}
	return r.Name > after.Name
}
