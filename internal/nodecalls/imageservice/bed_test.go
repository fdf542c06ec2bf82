package imageservice

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/dispatch"
	"github.com/wherry-project/wherry/internal/image/imports"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit"
)

const appName = "example.test/app:1"

func digestOf(text string) string { return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(text))) }

// node is a node with at most one image. Its fields are set before the first call.
type node struct {
	internalv1.UnimplementedNodeServer
	arch   string
	logins []string
	// inUse refuses removals, isolated cannot fetch from peers, old knows no method, and broken cannot list its images.
	inUse, isolated, old, broken bool
	// wants replaces the layers for which the node asks.
	wants []string
	// inspection has the responses of InspectImage.
	inspection []*internalv1.NodeInspectImageResponse

	mu sync.Mutex
	// image is the ID of the node's image, or empty.
	image  string
	layers map[string]string // by digest
}

func (n *node) imageID() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.image
}

func (n *node) ListImages(context.Context, *internalv1.NodeListImagesRequest) (*internalv1.NodeListImagesResponse, error) {
	if n.broken {
		return nil, apierr.Unavailable("%s", strings.Repeat("x", 2*maxWarning))
	}
	return &internalv1.NodeListImagesResponse{Images: []*wherryv1.NodeImage{{Node: "forged"}}}, nil
}

func (n *node) RemoveImage(_ context.Context, r *internalv1.NodeRemoveImageRequest) (*internalv1.NodeRemoveImageResponse, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.inUse {
		return nil, apierr.FailedPrecondition(errors.New("the image is in use"))
	}
	found := n.image != ""
	if !r.GetValidateOnly() {
		n.image = ""
	}
	return &internalv1.NodeRemoveImageResponse{Found: found}, nil
}

func (n *node) HasImage(context.Context, *internalv1.HasImageRequest) (*internalv1.HasImageResponse, error) {
	return &internalv1.HasImageResponse{Id: n.imageID(), Logins: n.logins}, nil
}

func (n *node) ReadBlob(r *internalv1.ReadBlobRequest, out internalv1.Node_ReadBlobServer) error {
	return out.Send(&internalv1.ReadBlobResponse{Data: []byte(r.GetDigest() + " of " + r.GetImageId())})
}

// cluster is a member with its nodes. It implements Nodes and Writer.
type cluster struct {
	*testing.T
	codec   *api.Codec
	state   *store.Local
	clients map[string]internalv1.NodeClient
	images  wherryv1.ImagesClient
	peers   internalv1.PeerImagesClient
	// caller is the user whom the member sees. Each user may use only the verb that is its name, except admin.
	caller api.User
	// conflicts is the number of writes that fail before one succeeds.
	conflicts atomic.Int64
}

func newCluster(t *testing.T, caller api.User, nodes map[string]*node) *cluster {
	t.Helper()
	c := &cluster{T: t, codec: api.NewCodec(kinds.Table(), 0), clients: map[string]internalv1.NodeClient{}, caller: caller}
	c.state = store.NewLocal(c.codec)
	for name, n := range nodes {
		c.addNode(name, corev1.ConditionTrue)
		var server internalv1.NodeServer = n
		if n.old {
			server = internalv1.UnimplementedNodeServer{}
		}
		conn := testkit.GRPC(t, func(s *grpc.Server) { internalv1.RegisterNodeServer(s, server) })
		c.clients[name] = internalv1.NewNodeClient(conn)
	}
	identify := func(context.Context) (api.User, error) { return c.caller, nil }
	authorize := func(u api.User, _ api.Target, verb string) error {
		if u.Name != "admin" && u.Name != verb {
			return apierr.New(apierr.ErrForbidden, "%s cannot %s images", u.Name, verb)
		}
		return nil
	}
	conn := testkit.GRPC(t, func(s *grpc.Server) {
		wherryv1.RegisterImagesServer(s, &Images{Store: c.state, Nodes: c, Writer: c, Identify: identify, Authorize: authorize})
		internalv1.RegisterPeerImagesServer(s, &Peers{Store: c.state, Nodes: c, Identify: identify})
	})
	c.images = wherryv1.NewImagesClient(conn)
	c.peers = internalv1.NewPeerImagesClient(conn)
	return c
}

func admin() api.User { return api.User{Name: "admin"} }

// noSession is the connection to a node without a session.
type noSession struct{}

func (noSession) Invoke(context.Context, string, any, any, ...grpc.CallOption) error {
	return apierr.Unavailable("%w", dispatch.ErrNotConnected)
}

func (noSession) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, apierr.Unavailable("%w", dispatch.ErrNotConnected)
}

func (c *cluster) Client(node string) internalv1.NodeClient {
	if !c.Connected(node) {
		return internalv1.NewNodeClient(noSession{})
	}
	return c.clients[node]
}

func (c *cluster) Connected(node string) bool { return c.clients[node] != nil }

func (c *cluster) Nodes() []string { return slices.Collect(maps.Keys(c.clients)) }

func (c *cluster) Create(ctx context.Context, obj api.Object) (api.Object, error) {
	return c.Update(ctx, obj)
}

func (c *cluster) Update(ctx context.Context, obj api.Object) (api.Object, error) {
	if c.conflicts.Load() > 0 {
		c.conflicts.Add(-1)
		return nil, apierr.New(apierr.ErrConflict, "modified")
	}
	kind, _ := c.codec.Kinds().Of(obj)
	r, err := kind.Record(obj)
	if err != nil {
		return nil, err
	}
	revision, err := c.state.Commit(ctx, store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}})
	obj.SetResourceVersion(fmt.Sprint(revision))
	return obj, err
}

func (c *cluster) check(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

func (c *cluster) put(obj api.Object) {
	c.Helper()
	_, err := c.Update(c.Context(), obj)
	c.check(err)
}

func (c *cluster) addNode(name string, ready corev1.ConditionStatus) {
	c.Helper()
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}
	c.put(n)
}

func (c *cluster) setImports(list ...imports.Entry) {
	c.Helper()
	m, err := imports.List(list).Write(nil)
	c.check(err)
	c.put(m)
}

func (c *cluster) imports() imports.List {
	c.Helper()
	snap, err := c.state.Snapshot(c.Context(), store.At{Level: store.Any})
	c.check(err)
	list, err := imports.Read(snap.Lookup(imports.Key))
	c.check(err)
	return list
}

func equal[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

func checkKind(t *testing.T, err error, want apierr.Kind) {
	t.Helper()
	if got := apierr.KindOf(err); got != want {
		t.Fatalf("got the error %v of kind %q, want kind %q", err, got, want)
	}
}

func nodesOf(images []*wherryv1.NodeImage) (names []string) {
	for _, image := range images {
		names = append(names, image.GetNode())
	}
	return names
}
