package grpcapi_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/grpcapi"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

var admin = testcluster.Admin

// cluster is an API server over an in-memory store with the namespace demo.
type cluster struct {
	t     *testing.T
	api   *apiserver.Server
	store *store.Local
}

func local(t *testing.T) *cluster {
	codec := api.NewCodec(kinds.Table(), 16<<20)
	c := &cluster{t: t, store: store.NewLocal(codec)}
	c.api = testcluster.New(t, apiserver.Config{Store: c.store, Codec: codec})
	c.create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "demo"}})
	return c
}

// create creates a Namespace, or a ConfigMap in the namespace demo.
func (c *cluster) create(obj api.Object) {
	c.t.Helper()
	if m, ok := obj.(*corev1.ConfigMap); ok {
		m.Namespace = "demo"
	}
	if _, err := c.api.As(admin).Create(c.t.Context(), obj); err != nil {
		c.t.Fatal(err)
	}
}

// wants checks an error's kind and the beginning of its text.
func wants(t *testing.T, err, kind error, text string) {
	t.Helper()
	if !errors.Is(err, kind) || !strings.HasPrefix(err.Error(), text) {
		t.Errorf("answered %q (%v), want %v, %q", fmt.Sprint(err), apierr.KindOf(err), kind, text)
	}
}

// dial serves the cluster over gRPC on the loopback, with gRPC's own limits.
func (c *cluster) dial(user func(context.Context) (api.User, error)) wherryv1.ResourcesClient {
	t := c.t
	t.Helper()
	conn := testkit.GRPC(t, func(srv *grpc.Server) { wherryv1.RegisterResourcesServer(srv, grpcapi.NewService(c.api, user)) })
	return wherryv1.NewResourcesClient(conn)
}

func asAdmin(context.Context) (api.User, error) { return admin, nil }

func maps(name string) *wherryv1.Target {
	return &wherryv1.Target{Version: "v1", Resource: "configmaps", Namespace: "demo", Name: name}
}

// TestListFitsMessages lists more than fits in one message.
func TestListFitsMessages(t *testing.T) {
	c := local(t)
	r := c.dial(asAdmin)
	value := strings.Repeat("x", 200<<10)
	const n = 40 // 8 MiB
	for i := range n {
		m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("m%02d", i)}, Data: map[string]string{"k": value}}
		c.create(m)
	}
	for _, limit := range []int32{0, 25} {
		got, pages := 0, 0
		req := &wherryv1.ListRequest{Target: maps(""), PageSize: limit}
		for {
			p, err := r.List(t.Context(), req)
			if err != nil {
				t.Fatal(err)
			}
			if size := proto.Size(p); size > 4<<20 {
				t.Errorf("limit %d: a page of %d bytes, want at most 4 MiB", limit, size)
			}
			got, pages = got+len(p.GetObjects()), pages+1
			req.PageToken = p.GetNextPageToken()
			if req.PageToken == "" {
				break
			}
			if p.GetRemainingCount() != int64(n-got) {
				t.Errorf("limit %d: %d items remain after %d, want %d",
					limit, p.GetRemainingCount(), got, n-got)
			}
		}
		if got != n || pages < 3 || pages > 6 {
			t.Errorf("limit %d: %d objects in %d pages", limit, got, pages)
		}
	}
}

// TestDeleteCollection deletes more objects than fit in one response: in one
// call if the objects are not returned, page by page if they are.
func TestDeleteCollection(t *testing.T) {
	c := local(t)
	r := c.dial(asAdmin)
	value := strings.Repeat("x", 200<<10)
	const n = 30 // 6 MiB
	for _, give := range []bool{false, true} {
		for i := range n {
			m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("m%02d", i)}, Data: map[string]string{"k": value}}
			c.create(m)
		}
		req := &wherryv1.DeleteCollectionRequest{Target: maps(""), PageSize: 3, ReturnObjects: give}
		response, err := r.DeleteCollection(t.Context(), req)
		if err != nil || response.GetDeletedCount() != 3 || response.GetRemainingCount() != n-3 || response.GetNextPageToken() == "" ||
			response.GetResourceVersion() == "" {
			t.Errorf("ReturnObjects %v: %d deleted, %d remaining, %v; want 3 and %d",
				give, response.GetDeletedCount(), response.GetRemainingCount(), err, n-3)
		}
		req.PageSize, req.PageToken = 0, response.GetNextPageToken()
		items, calls := len(response.GetObjects()), 1
		for req.PageToken != "" {
			p, err := r.DeleteCollection(t.Context(), req)
			if err != nil {
				t.Fatal(err)
			}
			items, calls = items+len(p.GetObjects()), calls+1
			req.PageToken = p.GetNextPageToken()
		}
		if left := c.store.Mem().Snapshot().Count("configmaps", "demo"); left != 0 {
			t.Errorf("ReturnObjects %v: %d objects are left, want 0", give, left)
		}
		if !give && (items != 0 || calls != 2) || give && (items != n || calls < 3) {
			t.Errorf("giving back %v: %d objects in %d calls", give, items, calls)
		}
	}
}

// TestUnreadWatchesAreCheap opens 300 watches of three large objects and
// reads one event of each: the queued events must be shared between them.
func TestUnreadWatchesAreCheap(t *testing.T) {
	const watches, most = 300, 150 << 20
	c := local(t)
	conn := testkit.GRPC(t, func(srv *grpc.Server) { wherryv1.RegisterResourcesServer(srv, grpcapi.NewService(c.api, asAdmin)) },
		grpc.ForceServerCodecV2(grpcapi.Codec()))
	for i := range 3 {
		m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("m%d", i)},
			Data: map[string]string{"k": strings.Repeat("x", 900<<10)}}
		c.create(m)
	}
	heap := func() int64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	// By default, a client grows its window to buffer what it does not read.
	reader, err := grpc.NewClient(conn.Target(), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStaticStreamWindowSize(64<<10))
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	before := heap()
	for range watches {
		w, err := wherryv1.NewResourcesClient(reader).Watch(t.Context(), &wherryv1.WatchRequest{Target: maps("")})
		if err != nil {
			t.Fatal(err)
		}
		if e, err := w.Recv(); err != nil || e.GetType() != wherryv1.EventType_EVENT_TYPE_ADDED {
			t.Fatalf("the first event is %v, %v", e.GetType(), err)
		}
	}
	if grown := heap() - before; grown > most {
		t.Errorf("%d unread watches take %d MiB", watches, grown>>20)
	}
}

// TestUnreadWatchEnds checks that a watch ends with an error when the client
// does not read.
func TestUnreadWatchEnds(t *testing.T) {
	c := local(t)
	service := grpcapi.NewService(c.api, asAdmin)
	service.Unread = 300 * time.Millisecond
	ended := make(chan error, 1)
	conn := testkit.GRPC(t, func(srv *grpc.Server) { wherryv1.RegisterResourcesServer(srv, service) },
		grpc.ChainStreamInterceptor(func(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
			err := next(srv, s)
			ended <- err
			return err
		}))
	for i := range 8 {
		m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("m%d", i)},
			Data: map[string]string{"k": strings.Repeat("x", 900<<10)}}
		c.create(m)
	}
	w, err := wherryv1.NewResourcesClient(conn).Watch(t.Context(), &wherryv1.WatchRequest{Target: maps("")})
	if err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-ended:
		wants(t, err, apierr.ErrTimeout, "the call has ended: its events were not read for 300ms")
	case <-time.After(time.Minute):
		t.Fatal("the unread watch did not end")
	}
	for err == nil {
		_, err = w.Recv()
	}
	wants(t, err, apierr.ErrTimeout, "the call has ended: its events were not read for 300ms")
}

func TestWatch(t *testing.T) {
	c := local(t)
	r := c.dial(asAdmin)
	a := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "a"}}
	c.create(a)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	open := func(seconds int64) grpc.ServerStreamingClient[wherryv1.WatchResponse] {
		t.Helper()
		w, err := r.Watch(ctx, &wherryv1.WatchRequest{Target: maps(""), InitialEvents: new(true),
			ResourceVersionMatch: wherryv1.ResourceVersionMatch_RESOURCE_VERSION_MATCH_NOT_OLDER_THAN,
			Bookmarks:            true, Timeout: &durationpb.Duration{Seconds: seconds}})
		if err != nil {
			t.Fatal(err)
		}
		return w
	}
	brief := open(1)
	for err := error(nil); err == nil; {
		if _, err = brief.Recv(); err != nil && !errors.Is(err, io.EOF) {
			t.Errorf("a watch whose time is over ended with %v", err)
		}
	}
	w := open(0)
	var got []string
	for len(got) < 4 {
		e, err := w.Recv()
		if err != nil {
			t.Fatalf("after %q: %v", got, err)
		}
		m := &corev1.ConfigMap{}
		if err := api.FromAny(e.GetObject().GetProtobuf(), m); err != nil {
			t.Error(err)
		}
		got = append(got, fmt.Sprint(e.GetType(), " ", m.Name, " ", m.Annotations[metav1.InitialEventsAnnotationKey],
			m.ResourceVersion != ""))
		if len(got) == 2 {
			a.Data = map[string]string{"k": "2"}
			_, err := c.api.As(admin).Update(ctx, a)
			key := api.Key{Resource: "configmaps", Namespace: "demo", Name: "a"}
			if err := errors.Join(err, c.api.As(admin).Delete(ctx, key, metav1.DeleteOptions{})); err != nil {
				t.Error(err)
			}
		}
	}
	want := "EVENT_TYPE_ADDED a true, EVENT_TYPE_BOOKMARK  truetrue, EVENT_TYPE_MODIFIED a true, EVENT_TYPE_DELETED a true"
	if text := strings.Join(got, ", "); text != want {
		t.Errorf("told %s, want %s", text, want)
	}
}

func TestRefuses(t *testing.T) {
	c := local(t)
	r := c.dial(asAdmin)
	nobody := c.dial(func(context.Context) (api.User, error) { return api.User{}, apierr.Unauthorized("") })
	ctx := t.Context()
	pod, err := api.ToAny(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "p"}})
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name string
		f    func() error
		kind error
		text string
	}{
		{"nothing", func() error { _, err := r.Create(ctx, &wherryv1.CreateRequest{Target: maps("")}); return err }, apierr.ErrBadRequest,
			`object: set json or protobuf`},
		{"another message", func() error {
			_, err := r.Create(ctx,
				&wherryv1.CreateRequest{Target: maps(""),
					Object: api.ProtobufObject(&anypb.Any{TypeUrl: "type.googleapis.com/google.protobuf.Empty"})})
			return err
		}, apierr.ErrBadRequest, `object: "type.googleapis.com/google.protobuf.Empty" is not a kind that is served`},
		{"no message", func() error {
			_, err := r.Create(ctx, &wherryv1.CreateRequest{Target: maps(""),
				Object: api.ProtobufObject(&anypb.Any{TypeUrl: pod.TypeUrl, Value: []byte{0xff}})})
			return err
		}, apierr.ErrBadRequest, `object: decode type.googleapis.com/k8s.io.api.core.v1.Pod: `},
		{"another kind", func() error {
			_, err := r.Create(ctx, &wherryv1.CreateRequest{Target: maps(""), Object: api.ProtobufObject(pod)})
			return err
		}, apierr.ErrBadRequest, `Pod in version "v1" cannot be handled as a ConfigMap`},
		{"no patch type", func() error { _, err := r.Patch(ctx, &wherryv1.PatchRequest{Target: maps("a")}); return err },
			apierr.ErrBadRequest, `type: unknown patch type PATCH_TYPE_UNSPECIFIED; use JSON, MERGE, STRATEGIC or APPLY`},
		{"no target", func() error { _, err := r.Get(ctx, &wherryv1.GetRequest{}); return err }, apierr.ErrBadRequest,
			`target.resource: must be`},
		{"bad labels", func() error {
			_, err := r.List(ctx, &wherryv1.ListRequest{Target: maps(""), Selection: &wherryv1.Selection{Labels: "a b"}})
			return err
		}, apierr.ErrBadRequest, ``},
		{"bad fields", func() error {
			_, err := r.DeleteCollection(ctx, &wherryv1.DeleteCollectionRequest{Target: maps(""),
				Selection: &wherryv1.Selection{Fields: "a"}})
			return err
		}, apierr.ErrBadRequest, ``},
		{"a log", func() error {
			_, err := r.Get(ctx,
				&wherryv1.GetRequest{Target: &wherryv1.Target{Version: "v1", Resource: "pods", Namespace: "demo", Name: "p",
					Subresource: "log"}})
			return err
		}, apierr.ErrBadRequest,
			`pods/log is a stream, not an object: open it at its own path, or through the gRPC service wherry.v1.Pods`},
		{"nobody gets", func() error { _, err := nobody.Get(ctx, &wherryv1.GetRequest{Target: maps("a")}); return err },
			apierr.ErrUnauthorized, ""},
		{"nobody lists", func() error { _, err := nobody.List(ctx, &wherryv1.ListRequest{Target: maps("")}); return err },
			apierr.ErrUnauthorized, ""},
		{"nobody creates", func() error { _, err := nobody.Create(ctx, &wherryv1.CreateRequest{Target: maps("")}); return err },
			apierr.ErrUnauthorized, ""},
		{"nobody updates", func() error { _, err := nobody.Update(ctx, &wherryv1.UpdateRequest{Target: maps("")}); return err },
			apierr.ErrUnauthorized, ""},
		{"nobody patches", func() error { _, err := nobody.Patch(ctx, &wherryv1.PatchRequest{Target: maps("")}); return err },
			apierr.ErrUnauthorized, ""},
		{"nobody deletes", func() error { _, err := nobody.Delete(ctx, &wherryv1.DeleteRequest{Target: maps("")}); return err },
			apierr.ErrUnauthorized, ""},
		{"nobody deletes all", func() error {
			_, err := nobody.DeleteCollection(ctx, &wherryv1.DeleteCollectionRequest{Target: maps("")})
			return err
		}, apierr.ErrUnauthorized, ""},
		{"nobody watches", func() error {
			w, err := nobody.Watch(ctx, &wherryv1.WatchRequest{Target: maps("")})
			if err == nil {
				_, err = w.Recv()
			}
			return err
		}, apierr.ErrUnauthorized, ""},
	} {
		t.Run(tt.name, func(t *testing.T) { wants(t, tt.f(), tt.kind, tt.text) })
	}
}

func TestAuthorizesBeforeDecoding(t *testing.T) {
	r := local(t).dial(func(context.Context) (api.User, error) { return api.User{Name: "ann"}, nil })
	broken := &wherryv1.Object{Content: &wherryv1.Object_Json{Json: "{"}}
	_, err := r.Create(t.Context(), &wherryv1.CreateRequest{Target: maps(""), Object: broken})
	wants(t, err, apierr.ErrForbidden, "")
	_, err = r.Update(t.Context(), &wherryv1.UpdateRequest{Target: maps("a"), Object: broken})
	wants(t, err, apierr.ErrForbidden, "")
}

func TestKinds(t *testing.T) {
	c := local(t)
	k, err := c.dial(asAdmin).ListKinds(t.Context(), &wherryv1.ListKindsRequest{})
	if err != nil || len(k.GetKinds()) != len(c.api.Kinds().All()) {
		t.Fatalf("%v, %v", k, err)
	}
	for _, kind := range k.GetKinds() {
		if kind.GetResource() == "deployments" {
			if kind.GetGroup() != "apps" || !kind.GetNamespaced() || kind.GetShortNames()[0] != "deploy" ||
				len(kind.GetSubresources()) != 2 {
				t.Errorf("kind %v", kind)
			}
			return
		}
	}
	t.Error("no deployments")
}

func TestCreateForANameGeneratesNoOther(t *testing.T) {
	r := local(t).dial(asAdmin)
	const text = `{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "other-"}}`
	object := &wherryv1.Object{Content: &wherryv1.Object_Json{Json: text}}
	for name, refused := range map[string]bool{"": false, "granted": true} {
		if _, err := r.Create(t.Context(), &wherryv1.CreateRequest{Target: maps(name), Object: object}); (err != nil) != refused {
			t.Errorf("target.name %q: got %v, want a refusal: %v", name, err, refused)
		}
	}
}
