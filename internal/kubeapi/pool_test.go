package kubeapi_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/grpcapi"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/kubeapi"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/testkit"
)

// editors grants users write access to config maps.
func (c *cluster) editors(t *testing.T, users ...string) {
	t.Helper()
	var subjects []string
	for _, name := range users {
		subjects = append(subjects, fmt.Sprintf(`{"kind":"User","apiGroup":"rbac.authorization.k8s.io","name":%q}`, name))
	}
	for resource, body := range map[string]string{
		"clusterroles":        `{"metadata":{"name":"editor"},"rules":[{"apiGroups":[""],"resources":["configmaps"],"verbs":["*"]}]}`,
		"clusterrolebindings": `{"metadata":{"name":"editors"},"roleRef":{"apiGroup":"rbac.authorization.k8s.io","kind":"ClusterRole","name":"editor"},"subjects":[` + strings.Join(subjects, ",") + `]}`,
	} {
		if a := c.do(t, "POST", "/apis/rbac.authorization.k8s.io/v1/"+resource, body); a.StatusCode != 201 {
			t.Fatalf("create %s: %d %s, want 201", resource, a.StatusCode, a.text)
		}
	}
}

// begin sends a request whose body never arrives and returns the status of the
// first response, which is 100 if the server waits for the body.
func (c *cluster) begin(t *testing.T, request string, certs ...tls.Certificate) int {
	t.Helper()
	return c.beginFrom(t, "127.0.0.1", request, certs...)
}

// beginFrom is begin for a client with the given address.
func (c *cluster) beginFrom(t *testing.T, address, request string, certs ...tls.Certificate) int {
	t.Helper()
	from := &net.Dialer{Timeout: time.Minute, LocalAddr: &net.TCPAddr{IP: net.ParseIP(address)}}
	d := tls.Dialer{NetDialer: from, Config: &tls.Config{InsecureSkipVerify: true, Certificates: certs}}
	conn, err := d.DialContext(t.Context(), "tcp", strings.TrimPrefix(c.url, "https://"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	expect := "Expect: 100-continue\r\n"
	if strings.HasPrefix(request, "GET") { // the server sends no 100 if it does not read the body
		expect = ""
	}
	fmt.Fprintf(conn, "%s HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nContent-Length: 1000\r\n%s\r\n", request, expect)
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatalf("%s is not answered: %v", request, err)
	}
	resp.Body.Close()
	return resp.StatusCode
}

// TestSlowBodies sends requests whose bodies never arrive. Without credentials
// they are refused at once; an authenticated user's requests do not block other
// users' writes.
func TestSlowBodies(t *testing.T) {
	c := start(t, options{config: func(cfg *kubeapi.Config) { cfg.Limits = kubeapi.Limits{Reads: 2, Writes: 2} }})
	c.editors(t, "jane", "ann")
	slow := c.certificate(t, pki.Request{User: "jane", Life: time.Hour})
	for range 4 {
		for _, verb := range []string{"POST", "PUT", "PATCH", "DELETE", "GET"} {
			path := maps
			if verb != "POST" {
				path += "/a"
			}
			if status := c.begin(t, verb+" "+path); status != 403 {
				t.Errorf("%s without credentials is answered with %d", verb, status)
			}
			want := 100
			if verb == "GET" {
				want = 404 // the body is not read
			}
			if status := c.begin(t, verb+" "+path, slow); status != want {
				t.Errorf("%s of a user is answered with %d, want %d", verb, status, want)
			}
		}
	}
	ann := c.http(t, c.certificate(t, pki.Request{User: "ann", Life: time.Hour}))
	if a := c.doAs(t, ann, "POST", maps, `{"metadata":{"name":"a"}}`); a.StatusCode != 201 {
		t.Errorf("another user's write is answered with %d %s", a.StatusCode, a.text)
	}
}

// TestBodiesAreBounded checks that one user can hold at most half of the bytes
// for request bodies.
func TestBodiesAreBounded(t *testing.T) {
	c := start(t, options{config: func(cfg *kubeapi.Config) { cfg.Limits = kubeapi.Limits{Bodies: 100 << 10} }})
	c.editors(t, "jane", "ann")
	slow := c.certificate(t, pki.Request{User: "jane", Life: time.Hour})
	var got []int
	for range 5 {
		got = append(got, c.begin(t, "POST "+maps, slow))
	}
	if want := []int{100, 100, 100, 429, 429}; !slices.Equal(got, want) {
		t.Errorf("slow requests are answered with %d, want %d", got, want)
	}
	ann := c.http(t, c.certificate(t, pki.Request{User: "ann", Life: time.Hour}))
	if a := c.doAs(t, ann, "POST", maps, `{"metadata":{"name":"a"}}`); a.StatusCode != 201 {
		t.Errorf("another user's write is answered with %d %s", a.StatusCode, a.text)
	}
	if a := c.doAs(t, ann, "POST", maps, `{"metadata":{"name":"b"},"data":{"k":"`+strings.Repeat("x", 60<<10)+`"}}`); a.StatusCode != 429 {
		t.Errorf("a body that is too much for now is answered with %d", a.StatusCode)
	}
}

// A namespace's admin can let anonymous clients write there, and each of its pods has an address.
func TestAnonymousBodiesLockOutNoUser(t *testing.T) {
	c := start(t, options{config: func(cfg *kubeapi.Config) { cfg.Limits = kubeapi.Limits{Bodies: 512 << 10} }})
	c.editors(t, "ann")
	const binding = `{"metadata":{"name":"all"},"roleRef":{"kind":"ClusterRole","name":"editor"},
		"subjects":[{"kind":"User","name":"system:anonymous"}]}`
	if a := c.do(t, "POST", "/apis/rbac.authorization.k8s.io/v1/namespaces/demo/rolebindings", binding); a.StatusCode != 201 {
		t.Fatalf("create the binding: %d %s, want 201", a.StatusCode, a.text)
	}
	if a := c.doAs(t, c.http(t), "POST", maps, `{"metadata":{"name":"a"}}`); a.StatusCode != 201 {
		t.Errorf("an anonymous write is answered with %d %s, want 201", a.StatusCode, a.text)
	}
	for host := range 6 {
		for range 16 {
			c.beginFrom(t, fmt.Sprint("127.0.0.", host+2), "POST "+maps)
		}
	}
	ann := c.http(t, c.certificate(t, pki.Request{User: "ann", Life: time.Hour}))
	if a := c.doAs(t, ann, "POST", maps, `{"metadata":{"name":"b"}}`); a.StatusCode != 201 {
		t.Errorf("a user's write is answered with %d %s, want 201", a.StatusCode, a.text)
	}
}

// fill makes blocking calls as the users that name returns until one is refused,
// and returns the number of admitted calls.
func fill(t *testing.T, f *kubeapi.Flight, name func(i int) string) int {
	t.Helper()
	w := &waits{inside: make(chan struct{})}
	rpc := flies(t, f, w)
	refused := make(chan error, 100)
	for i := range 100 {
		go func() {
			_, err := rpc.Get(metadata.AppendToOutgoingContext(t.Context(), "user", name(i)), get("wait"))
			refused <- err
		}()
		select {
		case <-w.inside:
		case err := <-refused:
			if !errors.Is(err, apierr.ErrTooManyRequests) {
				t.Fatal(err)
			}
			return i
		}
	}
	return 100
}

// TestShares checks that each user gets at most as many slots as remain free,
// and that all service accounts of a namespace together count as one user.
func TestShares(t *testing.T) {
	user := func(name string) func(int) string { return func(int) string { return name } }
	accounts := func(namespace string) func(int) string {
		return func(i int) string { return fmt.Sprintf("system:serviceaccount:%s:a%d", namespace, i) }
	}
	for name, who := range map[string][]func(int) string{
		"users":    {user("jane"), user("ann"), user("bob")},
		"accounts": {accounts("one"), accounts("two"), user("jane")},
	} {
		t.Run(name, func(t *testing.T) {
			f := kubeapi.NewFlight(kubeapi.Limits{Reads: 6})
			var got []int
			for _, next := range who {
				got = append(got, fill(t, f, next))
			}
			if want := []int{3, 2, 1}; !slices.Equal(got, want) {
				t.Errorf("places taken: %d, want %d", got, want)
			}
		})
	}
}

// TestSlowMessages checks that unauthenticated gRPC calls are ended if their
// message does not arrive.
func TestSlowMessages(t *testing.T) {
	f := kubeapi.NewFlight(kubeapi.Limits{Time: 600 * time.Millisecond})
	conn := testkit.GRPC(t, func(srv *grpc.Server) { wherryv1.RegisterResourcesServer(srv, &waits{}) },
		grpc.InTapHandle(f.Tap), grpc.ChainUnaryInterceptor(kubeapi.ArrivedUnary))
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	t.Cleanup(transport.CloseIdleConnections)
	var calls sync.WaitGroup
	for range 50 {
		calls.Go(func() {
			body, more := io.Pipe()
			defer more.Close()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			req, err := http.NewRequestWithContext(ctx, "POST", "http://"+conn.Target()+wherryv1.Resources_Create_FullMethodName, body)
			if err != nil {
				t.Error(err)
				return
			}
			req.Header.Set("Content-Type", "application/grpc")
			resp, err := transport.RoundTrip(req)
			if err != nil {
				t.Errorf("a slow call is not answered: %v", err)
				return
			}
			resp.Body.Close()
		})
	}
	calls.Wait()
}

// TestUnreadAnswers checks that a user who does not read large gRPC responses
// is refused further large responses.
func TestUnreadAnswers(t *testing.T) {
	f := kubeapi.NewFlight(kubeapi.Limits{Answers: 8 << 20})
	user := func(context.Context) (api.User, error) { return api.User{Name: "jane"}, nil }
	conn := testkit.GRPC(t, func(srv *grpc.Server) { wherryv1.RegisterResourcesServer(srv, &waits{}) },
		grpc.ForceServerCodecV2(kubeapi.Codec(grpcapi.Codec())), grpc.ChainUnaryInterceptor(f.Answers(user)))
	transport := &http.Transport{Protocols: new(http.Protocols), HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10}}
	transport.Protocols.SetUnencryptedHTTP2(true)
	t.Cleanup(transport.CloseIdleConnections)
	list := func() *http.Response {
		t.Helper()
		req, err := http.NewRequestWithContext(t.Context(), "POST", "http://"+conn.Target()+wherryv1.Resources_List_FullMethodName,
			strings.NewReader("\x00\x00\x00\x00\x00"))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", "application/grpc")
		resp, err := transport.RoundTrip(req)
		if err != nil {
			t.Fatal(err)
		}
		return resp
	}
	var unread []*http.Response
	refused := 0
	for range 10 {
		if resp := list(); resp.Header.Get("Grpc-Status") == "8" {
			refused++
			resp.Body.Close()
		} else {
			unread = append(unread, resp)
		}
	}
	if len(unread) != 4 || refused != 6 {
		t.Errorf("%d answers of 1 MiB are queued and %d refused, want 4 and 6", len(unread), refused)
	}
	for _, resp := range unread {
		if n, err := io.Copy(io.Discard, resp.Body); err != nil || n < 1<<20 {
			t.Errorf("an answer of %d bytes, %v", n, err)
		}
		resp.Body.Close()
	}
	testkit.Eventually(t, time.Minute, func() error { // reading a response releases its bytes
		resp := list()
		defer resp.Body.Close()
		if status := resp.Header.Get("Grpc-Status"); status != "" {
			return fmt.Errorf("refused with %s", status)
		}
		return nil
	})
}

// TestAnonymousShares checks that anonymous requests are limited by client
// address, so that one host cannot block the health checks of other hosts.
func TestAnonymousShares(t *testing.T) {
	inside := make(chan struct{})
	c := start(t, options{config: func(cfg *kubeapi.Config) {
		cfg.Limits = kubeapi.Limits{Reads: 2}
		cfg.Live = []kubeapi.Check{{Name: "slow", Run: func(ctx context.Context) error {
			inside <- struct{}{}
			<-ctx.Done()
			return ctx.Err()
		}}}
	}})
	from := func(address string) *http.Client {
		client := c.http(t)
		d := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(address)}}
		client.Transport.(*http.Transport).DialContext = d.DialContext
		return client
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		req, err := http.NewRequestWithContext(ctx, "GET", c.url+"/livez", nil)
		if err != nil {
			return
		}
		if resp, err := from("127.0.0.1").Do(req); err == nil {
			resp.Body.Close()
		}
	}()
	<-inside
	if a := c.doAs(t, from("127.0.0.1"), "GET", "/livez/ping", ""); a.StatusCode != 429 {
		t.Errorf("a host has more than its share: %d", a.StatusCode)
	}
	if a := c.doAs(t, from("127.0.0.2"), "GET", "/livez/ping", ""); a.StatusCode != 200 {
		t.Errorf("another host is answered with %d %s", a.StatusCode, a.text)
	}
	cancel()
	<-ended
}

func TestAnonymousAddressesLockOutNoUser(t *testing.T) {
	c := start(t, options{config: func(cfg *kubeapi.Config) { cfg.Limits = kubeapi.Limits{Reads: 2} }})
	for _, address := range []string{"127.0.0.2", "127.0.0.3"} {
		client := c.http(t)
		transport := client.Transport.(*http.Transport)
		transport.DialContext = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(address)}}).DialContext
		transport.HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: 1}
		// The answer repeats the name, and holds its slot until it is read.
		req, err := http.NewRequestWithContext(t.Context(), "GET", c.url+"/livez?verbose&exclude="+strings.Repeat("x", 64<<10), nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
	}
	jane := c.http(t, c.certificate(t, pki.Request{User: "jane", Life: time.Hour}))
	if a := c.doAs(t, jane, "GET", "/livez/ping", ""); a.StatusCode != 200 {
		t.Errorf("a user is answered with %d %s, want 200", a.StatusCode, a.text)
	}
}
