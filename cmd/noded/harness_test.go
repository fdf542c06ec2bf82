package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/apiserver/grpcapi"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/dispatch"
	"github.com/wherry-project/wherry/internal/node"
	"github.com/wherry-project/wherry/internal/node/checkpoint"
	"github.com/wherry-project/wherry/internal/node/devices"
	"github.com/wherry-project/wherry/internal/node/host"
	"github.com/wherry-project/wherry/internal/node/nodeconfig"
	"github.com/wherry-project/wherry/internal/node/nodeservice"
	"github.com/wherry-project/wherry/internal/nodecalls"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/runtime/fakeruntime"
	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/csi"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

const within = time.Minute // timeout on a busy machine

// cluster is a control plane of several members with one store, and a node with a simulated
// runtime. Sessions and streams use real gRPC over loopback.
type cluster struct {
	t       *testing.T
	store   store.Store
	api     *apiserver.Server
	codec   *api.Codec
	members []*testMember
	dir     string
	host    *fakeruntime.Host
	net     *fakeNetwork
	proxy   *fakeProxy
	dns     netip.Addr
	port    uint16   // of the node's DNS
	seeds   []string // further addresses at which the node looks for members
	node    *node.Node
	stop    func()      // the node, if it runs
	removed atomic.Bool // the node was removed from the cluster
	revoked bool        // the node knows that at its start

	mu      sync.Mutex
	refuse  error // the error of status updates
	refused int
}

// testMember is one member: its own dispatch and gRPC server.
type testMember struct {
	c      *cluster
	addr   string
	leader atomic.Bool
	nodes  *dispatch.Server
	calls  *nodecalls.Parts
	grpc   *grpc.Server
	done   chan struct{}
}

func newCluster(t *testing.T, members int) *cluster {
	t.Helper()
	testkit.Leaks(t)
	codec := api.NewCodec(kinds.Table(), 16<<20)
	c := &cluster{t: t, codec: codec, store: store.NewLocal(codec), dir: t.TempDir(), net: &fakeNetwork{}, proxy: &fakeProxy{},
		dns: testkit.Loopback()}
	c.port = testkit.FreePort(t, c.dns)
	tokens := authn.NewAccounts(authn.AccountsConfig{State: c.store, Issuer: "https://test"})
	c.api = testcluster.New(t, apiserver.Config{Store: c.store, Codec: codec, Tokens: tokens})
	if err := tokens.MaintainKeys(t.Context(), c.store); err != nil {
		t.Fatal(err)
	}
	c.create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "demo"}})
	for _, ns := range []string{"default", "demo"} { // as the controllers do
		c.create(&corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: ns, Name: "default"}})
		c.create(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: ns, Name: "kube-root-ca.crt"},
			Data: map[string]string{"ca.crt": "a certificate"}})
	}
	c.host = fakeruntime.NewHost(map[string]fakeruntime.Program{
		"serve": func(p *fakeruntime.Proc) int {
			fmt.Fprintln(p.Stdout, "up")
			for {
				select {
				case s := <-p.Signals:
					if s == syscall.SIGTERM {
						fmt.Fprintln(p.Stdout, "down")
						return 0
					}
				case <-p.Killed:
					return 0
				}
			}
		},
		"fail": func(*fakeruntime.Proc) int { return 7 },
		"echo": func(p *fakeruntime.Proc) int {
			b, err := io.ReadAll(p.Stdin)
			if err != nil {
				return 1
			}
			fmt.Fprintf(p.Stdout, "out %s", b)
			fmt.Fprint(p.Stderr, "err")
			return 3
		},
		"hang": func(p *fakeruntime.Proc) int { <-p.Killed; return 0 },
	})
	for range members {
		a := testkit.Loopback()
		m := &testMember{c: c, addr: netip.AddrPortFrom(a, testkit.FreePort(t, a)).String()}
		c.members = append(c.members, m)
	}
	c.members[0].leader.Store(true)
	for _, m := range c.members {
		m.start()
		t.Cleanup(m.kill)
	}
	t.Cleanup(func() {
		if c.stop != nil {
			c.stop()
		}
		c.clear()
		c.unmount()
	})
	return c
}

// volumes opens the node's volumes.
func (c *cluster) volumes(drivers *csi.Drivers) (*local.Driver, *volumes.Store, error) {
	cfg := nodeconfig.Config{
		DataDir: c.dir, RunDir: filepath.Join(c.dir, "run"), VolumeDir: filepath.Join(c.dir, "persistent"), VolumeTrashSize: "0",
		ReplicaTimeout: "2s",
		KubeletDir:     filepath.Join(c.dir, "kubelet"),
	}
	options, err := cfg.LocalVolumes()
	if err != nil {
		return nil, nil, err
	}
	own, err := local.Open(options)
	if err != nil {
		return nil, nil, err
	}
	vols, err := volumes.Open(host.VolumeOptions(cfg, own, drivers))
	return own, vols, err
}

// unmount removes the volumes of pods that were still running, because tokens are on tmpfs.
func (c *cluster) unmount() {
	_, vols, err := c.volumes(csi.New())
	if err != nil {
		c.t.Fatal(err)
	}
	left, err := vols.List()
	if err != nil {
		c.t.Fatal(err)
	}
	for _, pod := range left {
		if err := vols.Remove(context.Background(), pod); err != nil {
			c.t.Error(err)
		}
	}
}

// faultyWriter is the API server's API with injected errors.
type faultyWriter struct {
	*apiserver.Direct
	c *cluster
}

func (d faultyWriter) ReportPod(ctx context.Context, ns, name, uid string, st *corev1.PodStatus) error {
	d.c.mu.Lock()
	err := d.c.refuse
	if err != nil {
		d.c.refused++
	}
	d.c.mu.Unlock()
	if err != nil {
		return err
	}
	return d.Direct.ReportPod(ctx, ns, name, uid, st)
}

// identify takes every caller for the node.
func (c *cluster) identify(context.Context) (api.User, error) {
	if c.removed.Load() {
		return api.User{}, apierr.New(apierr.ErrUnauthorized, "Unauthorized: %w", pki.ErrRemoved)
	}
	return api.User{Name: authz.NodePrefix + "n1", Groups: []string{authz.Nodes}}, nil
}

func (m *testMember) start() {
	c := m.c
	m.nodes = dispatch.New(dispatch.Config{
		Store: c.store, As: func(u api.User) dispatch.APIWriter { return faultyWriter{c.api.As(u), c} },
		Identify: c.identify, Leader: m.leader.Load,
		Members: func() []string {
			c.mu.Lock()
			defer c.mu.Unlock()
			var all []string
			for _, o := range c.members {
				all = append(all, o.addr)
			}
			return all
		},
		Cluster: dispatch.Cluster{Domain: "cluster.local", DNS: c.dns.String(), PodCIDR: "10.244.0.0/16", ServiceCIDR: "10.96.0.0/16"},
		Wait:    within, Heartbeat: func() time.Duration { return 100 * time.Millisecond }, Log: slog.New(slog.DiscardHandler),
	})
	m.calls = nodecalls.New(nodecalls.Config{
		Store:     c.store,
		Nodes:     m.nodes,
		Writer:    c.api.As(testcluster.Admin),
		Identify:  c.identify,
		Authorize: func(api.User, api.Target, string) error { return nil },
		Log:       slog.New(slog.DiscardHandler),
	})
	var l net.Listener
	testkit.Eventually(c.t, within, func() (err error) {
		l, err = net.Listen("tcp", m.addr)
		return err
	})
	m.grpc = grpc.NewServer(grpc.StreamInterceptor(apierr.ServerStream), grpc.UnaryInterceptor(apierr.ServerUnary))
	internalv1.RegisterNodesServer(m.grpc, m.nodes)
	wherryv1.RegisterResourcesServer(m.grpc, grpcapi.NewService(c.api, func(context.Context) (api.User, error) {
		return api.User{Name: authz.NodePrefix + "n1", Groups: []string{authz.Nodes}}, nil
	}))
	m.calls.Register(m.grpc)
	m.done = make(chan struct{})
	go func() {
		defer close(m.done)
		_ = m.grpc.Serve(l)
	}()
}

// kill stops a member immediately.
func (m *testMember) kill() {
	m.grpc.Stop()
	<-m.done
}

func (c *cluster) lead(n int) {
	for i, m := range c.members {
		m.leader.Store(i == n)
	}
	c.members[n].nodes.Lead()
}

// start starts the node. c.stop stops it; the machine's containers keep running.
func (c *cluster) start() {
	c.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	imgs, err := images.Open(images.Config{Dir: filepath.Join(c.dir, "images")})
	if err != nil {
		c.t.Fatal(err)
	}
	drivers := csi.New()
	own, vols, err := c.volumes(drivers)
	if err != nil {
		c.t.Fatal(err)
	}
	log := slog.New(slog.NewTextHandler(testLog{c.t}, &slog.HandlerOptions{Level: slog.LevelDebug}))
	cfg := nodeconfig.Config{DataDir: c.dir, RunDir: c.t.TempDir(), KubeletDir: filepath.Join(c.dir, "kubelet")}
	devs, err := devices.Open(cfg.DeviceManager(log))
	if err != nil {
		c.t.Fatal(err)
	}
	check, err := checkpoint.Open(filepath.Join(c.dir, "checkpoint"), []byte("secret"))
	if err != nil {
		c.t.Fatal(err)
	}
	tokens, err := checkpoint.Open(filepath.Join(c.dir, "tokens"), []byte("secret"))
	if err != nil {
		c.t.Fatal(err)
	}
	rt := c.host.Open()
	var addrs []string
	for _, m := range c.members {
		addrs = append(addrs, m.addr)
	}
	n := node.New(node.Config{
		Name: "n1", Version: "v1.37.0", Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.1")}, Members: addrs[:1],
		Seeds: func() []string { return c.seeds }, DataDir: c.dir, LogDir: filepath.Join(c.dir, "logs"),
		KubeletDir: filepath.Join(c.dir, "kubelet"),
		ResolvConf: "/dev/null", Hosts: "/dev/null", MaxPods: 110, Parallel: 4, DNSPort: c.port,
	}, node.Parts{
		Runtime: rt, Network: c.net, Proxy: c.proxy,
		Policies: fakePolicies{}, Announce: fakeAnnouncer{}, Images: imgs, Volumes: vols, Local: own,
		Devices: devs, CSI: drivers,
		Checkpoint: check, Tokens: tokens, Revoked: c.revoked,
		Dial: func(address string) (*grpc.ClientConn, error) {
			return grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()),
				grpc.WithUnaryInterceptor(apierr.ClientUnary),
				grpc.WithStreamInterceptor(apierr.ClientStream))
		},
		Log: log,
	})
	n.Service.Backups = nodeservice.NewBackups(readConfig)
	c.node = n
	done := make(chan error, 1)
	go func() { done <- n.Run(ctx, func() {}) }()
	c.stop = func() {
		cancel()
		select {
		case err := <-done:
			if err != nil {
				c.t.Errorf("the node ended with %v", err)
			}
		case <-time.After(within):
			c.t.Error("the node does not end")
		}
		if err := errors.Join(rt.Close(), imgs.Close()); err != nil {
			c.t.Error(err)
		}
		c.stop = nil
	}
}

type testLog struct{ t *testing.T }

func (l testLog) Write(b []byte) (int, error) {
	if testing.Verbose() {
		fmt.Fprintf(os.Stderr, "%s", b)
	}
	return len(b), nil
}

// ready waits until the node is registered, has a pod range and is Ready.
func (c *cluster) ready() {
	c.t.Helper()
	c.eventually(func() error {
		snap, err := c.store.Snapshot(c.t.Context(), store.At{Level: store.Any})
		if err != nil {
			return err
		}
		n, err := store.Get[*corev1.Node](snap, api.Key{Resource: "nodes", Name: "n1"})
		if err != nil {
			return err
		}
		for _, cond := range n.Status.Conditions {
			if cond.Type == corev1.NodeReady && cond.Status == corev1.ConditionTrue && n.Spec.PodCIDR != "" {
				return nil
			}
		}
		return fmt.Errorf("node is %+v", n.Status.Conditions)
	})
}

// up returns a cluster whose node is Ready and has the test's image.
func up(t *testing.T, members int) *cluster {
	t.Helper()
	c := newCluster(t, members)
	c.start()
	c.ready()
	c.load()
	return c
}
