package podstreams

import (
	"context"
	"net"
	"net/http"

	"google.golang.org/grpc"
	utilnet "k8s.io/apimachinery/pkg/util/net"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
)

// proxyVerb returns the verb that a user needs on a proxy subresource to send a request with the
// given HTTP method. For an unknown method it returns "", which only a rule for all verbs matches.
func proxyVerb(method string) string {
	switch method {
	case http.MethodGet, http.MethodHead:
		return "get"
	case http.MethodPost:
		return "create"
	case http.MethodPut:
		return "update"
	case http.MethodPatch:
		return "patch"
	case http.MethodDelete:
		return "delete"
	}
	return ""
}

// Connect implements wherryv1.PodsServer. A raw byte stream can carry any HTTP method, so only
// users allowed every verb on the proxy subresource may open a stream. Other users send HTTP
// requests, which are authorized one by one.
func (p *Pods) Connect(stream grpc.BidiStreamingServer[wherryv1.ConnectRequest, wherryv1.ConnectResponse]) error {
	start, err := receiveStart(stream.Recv)
	if err != nil {
		return err
	}
	ctx := stream.Context()
	u, err := p.Identify(ctx)
	if err != nil {
		return err
	}
	t := api.Target{Version: "v1", Resource: start.GetResource(), Namespace: start.GetNamespace(), Name: start.GetName(),
		Subresource: "proxy"}
	switch t.Resource {
	case "pods", "services", "nodes":
	default:
		return apierr.BadField("start.resource", "%q: must be pods, services or nodes", t.Resource)
	}
	if t.Name == "" {
		return apierr.Required("start.name")
	}
	if (t.Namespace == "") != (t.Resource == "nodes") {
		return apierr.BadField("start.namespace", "is required for pods and services, and must be empty for nodes")
	}
	if port := start.GetPort(); port != "" { // the form in which a rule names a single object
		t.Name = utilnet.JoinSchemeNamePort("", t.Name, port)
	}
	may := func(method string) error { return p.Authorize(u, t, proxyVerb(method)) }
	any, every := mayProxy(may)
	if every != nil && any != nil {
		return any
	}
	if err := p.reviewed(ctx, u, t, api.ProxyOptions(t.Resource, "")); err != nil {
		return err
	}
	b, err := p.Streams.Backend(ctx, t.Resource, t.Namespace, start.GetName(), start.GetPort())
	if err != nil {
		return apierr.InField("start", err)
	}
	conn, err := p.Streams.DialBackend(ctx, b)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if err := stream.Send(&wherryv1.ConnectResponse{}); err != nil {
		return err
	}
	next := bytestream.Payloads(stream.Recv)
	send := func(b []byte) error { return stream.Send(&wherryv1.ConnectResponse{Data: b}) }
	if every != nil {
		r := requests{in: bytestream.NewReader(next), out: bytestream.Writer(send), conn: conn, may: may,
			dial: func(ctx context.Context) (net.Conn, error) { return p.Streams.DialBackend(ctx, b) }}
		return r.serve(ctx)
	}
	go copyToConn(conn, next) // ends with the stream, which ends when the handler returns
	return sendAll(conn, send)
}

// mayProxy authorizes every method. some is nil if at least one method is allowed, and all is
// nil if every method is allowed.
func mayProxy(may func(method string) error) (some, all error) {
	allowed := false
	for _, method := range []string{http.MethodGet, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete} {
		err := may(method)
		allowed = allowed || err == nil
		if all == nil {
			all = err
		}
	}
	if !allowed {
		some = all
	}
	return some, all
}
