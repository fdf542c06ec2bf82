package cluster_test

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/alloc"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

// fakeRaft is an in-memory list of members.
type fakeRaft struct {
	mu      sync.Mutex
	members []raftstore.Member
	moved   int
	there   map[string]bool // addresses that are reachable
	// versions has the answers of other members by address.
	versions map[string]*internalv1.VersionResponse
}

func (f *fakeRaft) version(_ context.Context, address string) (*internalv1.VersionResponse, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if v := f.versions[address]; v != nil {
		return v, nil
	}
	return nil, errors.New("connection refused")
}

// ask returns an error unless the address is reachable.
func (f *fakeRaft) ask(_ context.Context, address string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.there[address] {
		return errors.New("connection refused")
	}
	return nil
}

func (f *fakeRaft) answers(address string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.there == nil {
		f.there = map[string]bool{}
	}
	f.there[address] = true
}

func (f *fakeRaft) Members() []raftstore.Member {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.members)
}

func (f *fakeRaft) AddMember(_ context.Context, id, address string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.addLocked(id, address).Voter = true
	return nil
}

func (f *fakeRaft) AddNonvoter(_ context.Context, id, address string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.addLocked(id, address)
	return nil
}

func (f *fakeRaft) DemoteMember(_ context.Context, id string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.addLocked(id, "").Voter = false
	return nil
}

// addLocked returns a member, which it adds without a vote if it is missing.
func (f *fakeRaft) addLocked(id, address string) *raftstore.Member {
	i := slices.IndexFunc(f.members, func(m raftstore.Member) bool { return m.ID == id })
	if i < 0 {
		i = len(f.members)
		f.members = append(f.members, raftstore.Member{ID: id, Address: address})
	}
	return &f.members[i]
}

func (f *fakeRaft) RemoveMember(_ context.Context, id string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.members = slices.DeleteFunc(f.members, func(m raftstore.Member) bool { return m.ID == id })
	return nil
}

func (f *fakeRaft) TransferLeadership(context.Context, string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.moved++
	return nil
}

func (f *fakeRaft) Revision() uint64 { return 7 }

// bed is a one-member cluster that serves on loopback.
type bed struct {
	t       *testing.T
	ca      *pki.Authority
	store   store.Store
	raft    *fakeRaft
	api     *apiserver.Server
	pins    *cluster.Pins
	keyring *cluster.Keyring
	users   *authn.Authenticator
	server  *cluster.Server
	address string
	clock   *clock
	// heartbeats has the times of the nodes' last heartbeats.
	heartbeats sync.Map

	keys     *pki.KeyPair // of the member
	verifier *pki.Verifier
}

type clock struct {
	mu  sync.Mutex
	now time.Time
}

func (c *clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now
}

func (c *clock) Add(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now = c.now.Add(d)
}

var settings = cluster.Settings{
	ClusterID: "test", Domain: "cluster.local",
	PodCIDR:     alloc.Ranges{netip.MustParsePrefix("10.244.0.0/16")},
	ServiceCIDR: alloc.Ranges{netip.MustParsePrefix("10.96.0.0/16")},
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func newBed(t *testing.T) *bed {
	table := kinds.Table()
	codec := api.NewCodec(table, 0)
	key := must(pki.NewKey()).(*ecdsa.PrivateKey)
	keyring := cluster.NewKeyring(must(key.ECDH()), must(pki.KeyHash(key.Public())))
	b := &bed{
		t: t, store: store.NewLocalSealed(codec, keyring), keyring: keyring, pins: &cluster.Pins{}, clock: &clock{now: time.Now()},
		ca:   must(pki.NewAuthority("test", time.Now())),
		raft: &fakeRaft{members: []raftstore.Member{{ID: "c1-0", Address: "127.0.0.1:1", Voter: true, Leader: true}}},
	}
	keyring.Use(b.store)
	names, addrs := pki.ServerNames([]string{"c1", "cluster.example"}, []netip.Addr{netip.MustParseAddr("192.0.2.1")},
		settings.FirstService(),
		settings.Domain)
	cert := must(b.ca.Sign(key.Public(), pki.MemberRequest("c1", names, addrs), time.Now()))
	keys := must(pki.SaveKeyPair(t.TempDir(), key, cert, b.ca.Certificate().Raw))
	records := must(cluster.Found(b.ca, settings, cluster.Founder{
		Name: "c1", Member: "c1-0", Key: keys.Self().Key, Names: names, Addresses: addrs, Public: keys.PublicDER(), Keyring: keyring,
	}))
	b.api = testcluster.New(t, apiserver.Config{Store: b.store, Codec: codec}, records...)
	b.pins.Use(caughtUp{b.store})
	verifier := pki.NewVerifier(b.ca.Certificate(), b.pins.Check, b.clock.Now)
	b.pins.Follow(verifier)
	users := authn.New(authn.Config{Verifier: verifier, Authorize: b.api.Authorize})
	b.users, b.keys, b.verifier = users, keys, verifier
	srv := grpc.NewServer(grpc.Creds(credentials.NewTLS(keys.ServerConfig())),
		grpc.ChainUnaryInterceptor(apierr.ServerUnary, users.ServerUnary(internalv1.Membership_Join_FullMethodName,
			internalv1.Membership_CheckJoin_FullMethodName)),
		grpc.ChainStreamInterceptor(apierr.ServerStream, users.ServerStream()))
	b.server = cluster.New(cluster.Config{
		Store: b.store, Keyring: keyring, Version: "v1", Members: b.raft, Self: "c1-0", Identify: users.Call, Peer: verifier.FromContext,
		Certificate:  verifier.Certificate,
		As:           func(u api.User) cluster.APIWriter { return b.api.As(u) },
		Ask:          b.raft.ask,
		FetchVersion: b.raft.version,
		LastHeartbeat: func(node string) (time.Time, bool) {
			at, ok := b.heartbeats.Load(node)
			if !ok {
				return time.Time{}, false
			}
			return at.(time.Time), true
		},
		DataLevel:    func() level.Level { return must(b.store.Snapshot(context.Background(), store.At{})).Level() },
		RotateTokens: func(context.Context, bool) (string, int, error) { return "k2", 2, nil },
		Now:          b.clock.Now, Log: slog.New(slog.DiscardHandler),
	})
	wherryv1.RegisterClusterServer(srv, b.server)
	internalv1.RegisterMembershipServer(srv, b.server)
	internalv1.RegisterNodesServer(srv, echo{})
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	b.address = l.Addr().String()
	testkit.Serve(t, srv, l)
	return b
}

// client connects with the given TLS credentials.
func (b *bed) client(conf credentials.TransportCredentials) client {
	conn := b.dial(conf)
	return client{wherryv1.NewClusterClient(conn), internalv1.NewMembershipClient(conn)}
}

func (b *bed) dial(conf credentials.TransportCredentials) *grpc.ClientConn {
	conn := must(grpc.NewClient(b.address, grpc.WithTransportCredentials(conf),
		grpc.WithChainUnaryInterceptor(apierr.ClientUnary), grpc.WithChainStreamInterceptor(apierr.ClientStream)))
	b.t.Cleanup(func() { conn.Close() })
	return conn
}

// as connects with a new certificate for the request, signed by the cluster's CA.
func (b *bed) as(r pki.Request) client {
	key := must(pki.NewKey())
	return b.with(key, must(b.ca.Sign(key.Public(), r, time.Now())))
}

func (b *bed) with(key crypto.Signer, cert []byte) client {
	keys := must(pki.SaveKeyPair(b.t.TempDir(), key, cert, b.ca.Certificate().Raw))
	return b.client(credentials.NewTLS(keys.ClientConfig(nil)))
}

// withUser connects with a user certificate that the cluster issued.
func (b *bed) withUser(key crypto.Signer, cert []byte) client {
	return b.client(credentials.NewTLS(&tls.Config{
		InsecureSkipVerify: true, Certificates: []tls.Certificate{{Certificate: [][]byte{cert}, PrivateKey: key}},
	}))
}

func (b *bed) admin() client { return b.as(pki.AdminRequest()) }

// token creates a join token through the service.
func (b *bed) token(role wherryv1.Role, ttl int64) pki.Token {
	request := &wherryv1.CreateTokenRequest{Role: role}
	if ttl != 0 {
		request.Ttl = &durationpb.Duration{Seconds: ttl}
	}
	r, err := b.admin().CreateToken(b.t.Context(), request)
	if err != nil {
		b.t.Fatal(err)
	}
	return must(pki.ParseToken(r.GetToken()))
}

// joiner is a machine that is about to join.
type joiner struct {
	key crypto.Signer
	req *internalv1.JoinRequest
}

func newJoiner(token pki.Token, role wherryv1.Role, name string, addrs ...netip.Addr) joiner {
	key := must(pki.NewKey())
	return joiner{key, &internalv1.JoinRequest{
		Token: token.Presented(), Role: role, Name: name, Address: "192.0.2.9:7443", Level: uint32(level.Base),
		Csr: must(pki.NewCSR(key, "anything", []string{"cluster.example", name}, addrs)),
	}}
}

func (b *bed) join(token pki.Token, j joiner) (*internalv1.JoinResponse, error) {
	return b.client(credentials.NewTLS(pki.JoinConfig(token))).Join(b.t.Context(), j.req)
}

const (
	node     = wherryv1.Role_ROLE_NODE
	asMember = wherryv1.Role_ROLE_CONTROL
)

// client calls both services of a Server.
type client struct {
	wherryv1.ClusterClient
	internalv1.MembershipClient
}
