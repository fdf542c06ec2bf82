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
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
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

	for _, bits := range []int{8192, 16 << 13, 30 << 13} {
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
	f.Add("GET /livez?"+strings.Repeat("exclude=a&", 9000), "x", "", []byte{})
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

// TestAnonymousCallsHoldLittleMemory has a client without credentials whose headers and messages stay in memory as long as its streams.
func TestAnonymousCallsHoldLittleMemory(t *testing.T) {
	h := newHost(t, "c1")
	h.runInProcess(func(*memberconfig.Config) {})
	client := newAnonymous(t, h)
	check := func(header int) error {
		return client.send(t.Context(), "/grpc.health.v1.Health/Check", "x", strings.Repeat("a", header), nil)
	}
	testkit.Eventually(t, patience, func() error { return check(129 << 10) }) // the longest token of a provider
	if check(1<<20) == nil {
		t.Error("a header of 1 MiB was accepted")
	}

	const watch = "/grpc.health.v1.Health/Watch"
	ctx, closeStreams := context.WithCancel(t.Context())
	defer closeStreams()
	for i := range 32 {
		if err := client.sendGRPC(ctx, watch, nil); err != nil {
			t.Fatalf("watch %d: %v", i, err)
		}
	}
	for _, method := range []string{watch, "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"} {
		if err := client.send(ctx, method, "authorization", "Bearer wrong", nil); status.Code(err) != codes.ResourceExhausted {
			t.Errorf("%s after 32 watches: got %v, want ResourceExhausted", method, err)
		}
	}
	closeStreams()
	testkit.Eventually(t, patience, func() error { return client.send(t.Context(), watch, "x", "", nil) })
}

// gRPC queues an answer, and holds its call's metadata, until the client reads it. By then the handler has returned.
func TestUnreadAnonymousAnswersAreLimited(t *testing.T) {
	h := newHost(t, "c1")
	h.runInProcess(func(*memberconfig.Config) {})
	client := newAnonymous(t, h)
	const check = "/grpc.health.v1.Health/Check"
	works := func() error { return client.send(t.Context(), check, "x", "", nil) }
	testkit.Eventually(t, patience, works)
	transport := &http.Transport{
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true},
		ForceAttemptHTTP2: true,
		HTTP2:             &http.HTTP2Config{MaxReceiveBufferPerStream: 1},
	}
	t.Cleanup(transport.CloseIdleConnections)
	refused := func(method string) bool {
		for range 300 {
			const listServices = "\x00\x00\x00\x00\x02\x3a\x00" // health ignores the field
			request, err := http.NewRequestWithContext(t.Context(), "POST", "https://"+h.at()+method, strings.NewReader(listServices))
			if err != nil {
				t.Fatal(err)
			}
			request.Header.Set("Content-Type", "application/grpc")
			response, err := transport.RoundTrip(request)
			if err != nil {
				t.Fatal(err)
			}
			defer response.Body.Close()
			if response.Header.Get("Grpc-Status") == "8" {
				return true
			}
		}
		return false
	}
	for _, method := range []string{check, "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"} {
		if !refused(method) {
			t.Errorf("%s: 300 unread answers are queued, want a refusal", method)
		}
		testkit.Eventually(t, patience, works)
	}
	for i := range 300 {
		if err := works(); err != nil {
			t.Fatalf("after %d answers that were read: %v", i, err)
		}
	}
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
