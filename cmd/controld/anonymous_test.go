package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/cluster/memberconfig"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/cost"
)

// anonymous is a client without credentials, for both ports of a controld.
type anonymous struct {
	url   string
	https *http.Client
	grpc  *grpc.ClientConn
}

func newAnonymous(t testing.TB, h *host) anonymous {
	conn, err := grpc.NewClient(h.at(), grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{InsecureSkipVerify: true})))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}
	t.Cleanup(transport.CloseIdleConnections)
	return anonymous{
		url:   "https://" + netip.AddrPortFrom(h.addr, h.https).String(),
		https: &http.Client{Transport: transport},
		grpc:  conn,
	}
}

// send makes a call, which is a gRPC method or "METHOD PATH" for HTTPS. It returns nil if the call is answered with success.
func (a anonymous) send(ctx context.Context, call, header, value string, body []byte) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	method, path, isHTTP := strings.Cut(call, " /")
	if !isHTTP {
		return a.sendGRPC(metadata.AppendToOutgoingContext(ctx, header, value), call, body)
	}
	request, err := http.NewRequestWithContext(ctx, method, a.url+"/"+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set(header, value)
	response, err := a.https.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("status %d", response.StatusCode)
	}
	_, err = io.Copy(io.Discard, response.Body)
	return err
}

// sendGRPC sends one message and waits for the first answer.
func (a anonymous) sendGRPC(ctx context.Context, method string, body []byte) error {
	stream, err := a.grpc.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
	if err != nil {
		return err
	}
	raw := &emptypb.Empty{}
	raw.ProtoReflect().SetUnknown(body)
	if err := stream.SendMsg(raw); err != nil && !errors.Is(err, io.EOF) { // RecvMsg returns the reason for an early end
		return err
	}
	if err := stream.CloseSend(); err != nil {
		return err
	}
	return stream.RecvMsg(&emptypb.Empty{})
}

// openCalls returns every method that openMethods lets through.
func openCalls(s *grpc.Server) []string {
	var calls []string
	for service, info := range s.GetServiceInfo() {
		for _, m := range info.Methods {
			call := "/" + service + "/" + m.Name
			if slices.Contains(openMethods(), call) || slices.Contains(openMethods(), "/"+service+"/") {
				calls = append(calls, call)
			}
		}
	}
	slices.Sort(calls)
	return calls
}

// FuzzAnonymous sends calls without valid credentials to both ports of a controld, and bounds what each may cost. Every open
// gRPC method is among the seeds.
func FuzzAnonymous(f *testing.F) {
	const issuer = "https://127.0.0.1:1"
	h := newHost(f, "c1")
	providers := filepath.Join(h.dir, "providers.yaml")
	text := "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\n" +
		"jwt: [{issuer: {url: '" + issuer + "', audiences: [a]}, claimMappings: {username: {claim: sub, prefix: 'oidc:'}}}]"
	if err := os.WriteFile(providers, []byte(text), 0o600); err != nil {
		f.Fatal(err)
	}
	d := h.runInProcess(func(c *memberconfig.Config) {
		c.AuthenticationConfig = providers
		c.AuditLog = filepath.Join(h.dir, "audit.log")
	})
	client := newAnonymous(f, h)
	// The work of the start must not count for an input.
	for _, call := range []string{"GET /readyz", "/grpc.health.v1.Health/Check"} {
		testkit.Eventually(f, patience, func() error { return client.send(f.Context(), call, "x", "", nil) })
	}
	testkit.Eventually(f, patience, func() error {
		snap, err := d.raft.Snapshot(f.Context(), store.At{})
		if err != nil {
			return err
		}
		_, err = store.Get[api.Object](snap, api.Key{Resource: "serviceaccounts", Namespace: "default", Name: "default"})
		return err
	})

	for _, bits := range []int{8192, 7 << 13, 30 << 13} {
		join, err := proto.Marshal(&internalv1.JoinRequest{
			Token: strings.Repeat("a", 8) + "." + strings.Repeat("a", 32),
			Role:  wherryv1.Role_ROLE_NODE,
			Name:  "n1",
			Csr:   cost.Request(bits),
		})
		if err != nil {
			f.Fatal(err)
		}
		f.Add(internalv1.Membership_Join_FullMethodName, "x", "", join)
	}
	long := strings.Repeat("a.b,", 16<<10)
	var longFields []byte
	for number := range protowire.Number(7) {
		longFields = protowire.AppendString(protowire.AppendTag(longFields, number+1, protowire.BytesType), long)
	}
	token := "Bearer " + cost.Token(issuer, 24000)
	for _, call := range openCalls(d.grpc) {
		f.Add(call, "x", "", longFields)
		f.Add(call, "authorization", token, []byte{})
	}
	for _, call := range []string{"GET /version", "GET /readyz?verbose", "GET /openapi/v2", "POST /api/v1/namespaces"} {
		for _, header := range []string{"Accept", "Accept-Encoding", "Content-Type", "Impersonate-User", "Sec-WebSocket-Protocol"} {
			f.Add(call, header, long, longFields)
		}
		f.Add(call, "Authorization", token, []byte{})
	}
	f.Add("GET /livez?"+strings.Repeat("exclude=a&", 1600), "x", "", []byte{})
	f.Add("GET /api/v1/pods?fieldSelector="+long+"&labelSelector="+long, "x", "", []byte{})

	f.Fuzz(func(t *testing.T, call, header, value string, body []byte) {
		cost.Bound(t, func() {
			err := client.send(t.Context(), call, header, value, body)
			if err == nil && strings.HasPrefix(call, "/wherry.") && !strings.Contains(call, " /") {
				t.Errorf("%.100s succeeded without credentials", call)
			}
		})
	})
}

func TestLargeHeadersAndCompressionAreRefused(t *testing.T) {
	h := newHost(t, "c1")
	h.runInProcess(func(*memberconfig.Config) {})
	client := newAnonymous(t, h)
	const check = "/grpc.health.v1.Health/Check"
	for _, call := range []string{check, "GET /livez"} {
		send := func(header int) error { return client.send(t.Context(), call, "x", strings.Repeat("a", header), nil) }
		testkit.Eventually(t, patience, func() error { return send(129 << 10) }) // the longest token of a provider
		if send(512<<10) == nil {
			t.Errorf("%s: a header of 512 KiB was accepted", call)
		}
	}
	err := client.grpc.Invoke(t.Context(), check, &healthv1.HealthCheckRequest{Service: "a"}, &emptypb.Empty{}, grpc.UseCompressor("gzip"))
	if !strings.Contains(fmt.Sprint(err), "turn off the client's compression") {
		t.Errorf("a compressed request: got %v, want a refusal", err)
	}
}

// Each client sends headers that exceed the budget of untrusted connections, which HTTP/2 compresses to a few bytes.
func TestOnlyUsersWithARoleExceedTheBudget(t *testing.T) {
	h := newHost(t, "c1")
	tokens := filepath.Join(h.dir, "tokens.csv")
	const pod, root = "the-token-of-a-default-pod", "the-token-of-an-administrator"
	if err := os.WriteFile(tokens, []byte(pod+",pod,1,system:serviceaccounts\n"+root+",root,2,system:masters\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	d := h.runInProcess(func(c *memberconfig.Config) { c.TokenAuthFile = tokens })
	version := newAnonymous(t, h).url + "/version"
	kinds := "https://" + h.at() + wherryv1.Resources_ListKinds_FullMethodName
	ping := "https://" + h.at() + internalv1.Raft_Ping_FullMethodName
	noCertificate := &tls.Config{InsecureSkipVerify: true}
	for _, tt := range []struct {
		url, token string
		tls        *tls.Config
		trusted    bool
	}{
		{version, "", noCertificate, false},
		{version, pod, noCertificate, false},
		{version, root, noCertificate, true},
		{kinds, "", noCertificate, false},
		{kinds, pod, noCertificate, false},
		{kinds, root, noCertificate, true},
		{ping, "", noCertificate, false},
		{ping, "", d.dial.TLS, true},
	} {
		if err := floodOneConnection(t, tt.url, tt.token, tt.tls); (err == nil) != tt.trusted {
			t.Errorf("%s with the token %q: got %v, want trusted=%t", tt.url, tt.token, err, tt.trusted)
		}
	}
}

// incompressible returns values of 3,000 bytes that displace each other from HPACK's table.
func incompressible(count int) (values []string) {
	for i := range count {
		values = append(values, fmt.Sprintf("%03000d", i))
	}
	return values
}

// floodOneConnection returns an error if the server closes the connection.
func floodOneConnection(t *testing.T, url, token string, config *tls.Config) error {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Content-Type", "application/grpc")
	request.Header.Set("Authorization", "Bearer "+token)
	request.Header["Padding"] = incompressible(5)
	transport := &http.Transport{TLSClientConfig: config.Clone(), ForceAttemptHTTP2: true}
	conn, err := transport.NewClientConn(t.Context(), "https", request.Host)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for i := range 600 {
		const emptyMessage = "\x00\x00\x00\x00\x00"
		next := request.Clone(t.Context())
		next.Body = io.NopCloser(strings.NewReader(emptyMessage))
		response, err := conn.RoundTrip(next)
		if err != nil && i < 20 {
			t.Fatalf("request %d to %s is within the budget: %v", i, url, err)
		}
		if err != nil {
			return err
		}
		_, _ = io.Copy(io.Discard, response.Body) // the next request reports a closed connection
		response.Body.Close()
	}
	return nil
}

// A message is decoded before its sender is known, and each empty element of two bytes becomes a struct.
func TestAnonymousListsAreNotDecoded(t *testing.T) {
	h := newHost(t, "c1")
	h.runInProcess(func(*memberconfig.Config) {})
	client := newAnonymous(t, h)
	testkit.Eventually(t, patience, func() error { return client.send(t.Context(), "/grpc.health.v1.Health/Check", "x", "", nil) })
	relay := func(elements int) error {
		return client.send(t.Context(), internalv1.Nodes_Relay_FullMethodName, "x", "", bytes.Repeat([]byte{0x0a, 0}, elements))
	}
	if err := relay(10000); status.Code(err) != codes.Unauthenticated {
		t.Errorf("10,000 elements: got %v, want Unauthenticated", err)
	}
	if err := relay(10001); !strings.Contains(fmt.Sprint(err), "more than 10000 elements") {
		t.Errorf("10,001 elements: got %v, want a refusal before decoding", err)
	}
}

// net/http joins the cookies of a request, refuses it without calling a handler, and holds it until the client reads the refusal.
func TestUnreadRefusalsAreLimited(t *testing.T) {
	h := newHost(t, "c1")
	h.runInProcess(func(*memberconfig.Config) {})
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, newAnonymous(t, h).url, nil)
	if err != nil {
		t.Fatal(err)
	}
	request.Header.Set("Te", "invalid")
	request.Header["Cookie"] = incompressible(80)
	transport := &http.Transport{
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true},
		ForceAttemptHTTP2: true,
		HTTP2:             &http.HTTP2Config{MaxReceiveBufferPerStream: 1},
	}
	var conns []*http.ClientConn
	for range 5 {
		conn, err := transport.NewClientConn(t.Context(), "https", request.Host)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conns = append(conns, conn)
	}
	for i := range 4000 {
		response, err := conns[i%len(conns)].RoundTrip(request)
		if err != nil && i == 0 {
			t.Fatal(err)
		}
		if err != nil {
			return
		}
		defer response.Body.Close()
	}
	t.Error("the server holds 1 GB of refused requests, want a closed connection")
}

func TestLargeObjectsNeedARole(t *testing.T) {
	h := newHost(t, "c1")
	tokens := filepath.Join(h.dir, "tokens.csv")
	const pod = "the-token-of-a-default-pod"
	if err := os.WriteFile(tokens, []byte(pod+",pod,1,system:serviceaccounts\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	h.runInProcess(func(c *memberconfig.Config) { c.TokenAuthFile = tokens })
	client := newAnonymous(t, h)
	send := func(call string, body []byte) string {
		return fmt.Sprint(client.send(t.Context(), call, "authorization", "Bearer "+pod, body))
	}
	const post = "POST /apis/authentication.k8s.io/v1/selfsubjectreviews"
	testkit.Eventually(t, patience, func() error {
		if got := send(post, []byte("{}")); got != "status 201" {
			return errors.New(got)
		}
		return nil
	})
	large := "{}" + strings.Repeat(" ", 32<<10)
	if got := send(post, []byte(large)); got != "status 413" {
		t.Errorf("a large review over HTTPS: got %s, want status 413", got)
	}
	aliased, err := http.NewRequestWithContext(t.Context(), http.MethodPost, client.url+strings.TrimPrefix(post, "POST "),
		strings.NewReader("{a: &a 1, b: *a}"))
	if err != nil {
		t.Fatal(err)
	}
	aliased.Header = http.Header{"Authorization": {"Bearer " + pod}, "Content-Type": {"application/yaml"}}
	response, err := client.https.Do(aliased)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusBadRequest {
		t.Errorf("a review with an alias: got %s, want status 400", response.Status)
	}
	if err := client.send(t.Context(), "GET /version?"+strings.Repeat("a", 32<<10), "x", "", nil); fmt.Sprint(err) != "status 403" {
		t.Errorf("a long URL without credentials: got %v, want status 403", err)
	}
	if err := client.send(t.Context(), "GET /version", "accept", strings.Repeat("*/*,", 1000), nil); fmt.Sprint(err) != "status 403" {
		t.Errorf("a long Accept without credentials: got %v, want status 403", err)
	}
	list := &wherryv1.ListRequest{Target: &wherryv1.Target{Version: "v1", Resource: "pods"}, Selection: &wherryv1.Selection{Labels: large}}
	longName := &wherryv1.Target{Version: "v1", Resource: "pods", Name: strings.Repeat("a", 1<<20)}
	create := &wherryv1.CreateRequest{
		Target: &wherryv1.Target{Group: "authentication.k8s.io", Version: "v1", Resource: "selfsubjectreviews"},
		Object: &wherryv1.Object{Content: &wherryv1.Object_Json{Json: large[:authz.MaxWithoutRole]}},
	}
	for _, tt := range []struct {
		call, want string
		request    proto.Message
	}{
		{wherryv1.Resources_Create_FullMethodName, "without a role", create},
		{wherryv1.Resources_Get_FullMethodName, "without a role", &wherryv1.GetRequest{Target: longName}},
		{wherryv1.Resources_Watch_FullMethodName, "without a role", &wherryv1.WatchRequest{Target: longName}},
		{wherryv1.Resources_List_FullMethodName, "without a role", list},
		{wherryv1.Resources_Apply_FullMethodName, "without a role", &wherryv1.ApplyRequest{Manifest: large}},
		{wherryv1.Resources_Apply_FullMethodName, "without a role", &wherryv1.ApplyRequest{Manifest: "a: ["}},
	} {
		body, err := proto.Marshal(tt.request)
		if err != nil {
			t.Fatal(err)
		}
		if got := send(tt.call, body); !strings.Contains(got, tt.want) {
			t.Errorf("%s: got %.200s, want %q", tt.call, got, tt.want)
		}
	}
}

// To record the object of a forbidden call, controld would have to decode it, and an empty container of two bytes takes 400.
func TestAuditOfGRPCRequests(t *testing.T) {
	h := newHost(t, "c1")
	policy, log, tokens := filepath.Join(h.dir, "policy.yaml"), filepath.Join(h.dir, "audit.log"), filepath.Join(h.dir, "tokens.csv")
	const root = "the-token-of-an-administrator"
	if err := errors.Join(
		os.WriteFile(policy, []byte("apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Request}]"), 0o600),
		os.WriteFile(tokens, []byte(root+",root,1,system:masters\nthe-token-of-a-default-pod,pod,2\n"), 0o600),
	); err != nil {
		t.Fatal(err)
	}
	h.runInProcess(func(c *memberconfig.Config) {
		c.AuditPolicy = policy
		c.AuditLog = log
		c.TokenAuthFile = tokens
	})
	client := newAnonymous(t, h)
	target := &wherryv1.Target{Version: "v1", Resource: "pods", Namespace: "default", Name: "missing"}
	patch := &wherryv1.PatchRequest{Target: target, Type: wherryv1.PatchType_PATCH_TYPE_MERGE, Patch: `{"spec":{}}`}
	pod := &wherryv1.Object_Protobuf{Protobuf: &anypb.Any{TypeUrl: "type.googleapis.com/k8s.io.api.core.v1.Pod"}}
	longName := &wherryv1.Target{Resource: "pods", Name: strings.Repeat("<", 1<<20)}
	seen := 0
	for _, tt := range []struct {
		method, token string
		request       proto.Message
		hasObject     bool
	}{
		{"Create", "", &wherryv1.CreateRequest{Target: target, Object: &wherryv1.Object{Content: pod}}, false},
		{"Get", "", &wherryv1.GetRequest{Target: longName}, false},
		{"Patch", "the-token-of-a-default-pod", patch, false},
		{"Patch", root, patch, true},
		{"Delete", root, &wherryv1.DeleteRequest{Target: target}, true},
	} {
		ctx := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer "+tt.token)
		result := client.grpc.Invoke(ctx, "/wherry.v1.Resources/"+tt.method, tt.request, &emptypb.Empty{})
		text, err := os.ReadFile(log)
		if err != nil {
			t.Fatal(err)
		}
		events := string(text[seen:])
		seen = len(text)
		if !strings.Contains(events, "ResponseComplete") || len(events) > 64<<10 {
			t.Errorf("%s (%v): the log has %d bytes, want a complete and short record", tt.method, result, len(events))
		}
		if strings.Contains(events, "requestObject") != tt.hasObject {
			t.Errorf("%s (%v): the log has %.2000s, want the object=%t", tt.method, result, events, tt.hasObject)
		}
	}
}
