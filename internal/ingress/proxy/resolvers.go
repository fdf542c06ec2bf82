package proxy

import (
	"context"
	"errors"
	"net"
	"sync"

	"github.com/wherry-project/wherry/internal/ingress/proxy/quota"
)

// maxQuestions limits the DNS questions that are waiting for an answer. The node forwards about twice as many for one pod.
const maxQuestions = 128

var errTooManyQuestions = errors.New("the namespace's routes wait for too many DNS answers")

// namespaceKey is the key of the route's namespace in the context of a dial, and resolverKey that of its *net.Resolver.
type (
	namespaceKey struct{}
	resolverKey  struct{}
)

// resolvers shares ingressd's DNS questions between namespaces, since a tenant can name hosts whose name server never answers.
// A resolver merges concurrent lookups of one name. Each namespace has its own, so that it does not get another's refusal.
type resolvers struct {
	questions *quota.Quota
	// connect opens the socket for one question.
	connect dialFunc

	mu          sync.Mutex
	byNamespace map[string]*resolver // while they have dials
}

type resolver struct {
	net.Resolver
	dials int
}

func newResolvers() *resolvers {
	return &resolvers{questions: quota.New(maxQuestions), connect: new(net.Dialer).DialContext, byNamespace: map[string]*resolver{}}
}

// provide gives each restricted dial the resolver of its namespace.
func (s *resolvers) provide(dial socketDialer) socketDialer {
	return func(ctx context.Context, address string, restricted bool) (net.Conn, error) {
		if !restricted { // the address of a pod
			return dial(ctx, address, restricted)
		}
		namespace, _ := ctx.Value(namespaceKey{}).(string)
		r := s.acquire(namespace)
		defer s.release(namespace)
		return dial(context.WithValue(ctx, resolverKey{}, &r.Resolver), address, restricted)
	}
}

func (s *resolvers) acquire(namespace string) *resolver {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.byNamespace[namespace]
	if r == nil {
		r = &resolver{}
		r.PreferGo = true
		r.Dial = func(ctx context.Context, network, server string) (net.Conn, error) {
			return s.open(ctx, namespace, network, server)
		}
		s.byNamespace[namespace] = r
	}
	r.dials++
	return r
}

func (s *resolvers) release(namespace string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := s.byNamespace[namespace]
	r.dials--
	if r.dials == 0 {
		delete(s.byNamespace, namespace)
	}
}

// open returns the socket for one question. The resolver closes that socket after the answer or a timeout, also if the request has
// been cancelled before.
func (s *resolvers) open(ctx context.Context, namespace, network, server string) (net.Conn, error) {
	if !s.questions.Acquire(namespace, 1) {
		return nil, errTooManyQuestions
	}
	release := sync.OnceFunc(func() { s.questions.Release(namespace, 1) })
	conn, err := s.connect(ctx, network, server)
	if err != nil {
		release()
		return nil, err
	}
	if udp, isUDP := conn.(*net.UDPConn); isUDP {
		return datagramQuestion{UDPConn: udp, release: release}, nil
	}
	return streamQuestion{Conn: conn, release: release}, nil
}

// datagramQuestion is a net.PacketConn, by which the resolver knows how to frame its messages.
type datagramQuestion struct {
	*net.UDPConn
	release func()
}

// Close implements net.Conn.
func (q datagramQuestion) Close() error {
	q.release()
	return q.UDPConn.Close()
}

type streamQuestion struct {
	net.Conn
	release func()
}

// Close implements net.Conn.
func (q streamQuestion) Close() error {
	q.release()
	return q.Conn.Close()
}
