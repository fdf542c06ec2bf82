package grpcapi

import (
	"cmp"
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/audit"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// unaudited reports whether a method is left out of the audit log: it belongs to an
// internal service of members and nodes, or to a public service (health, reflection).
func unaudited(method string) bool {
	return strings.HasPrefix(method, "/grpc.") || isDaemonTraffic(method)
}

// isDaemonTraffic reports whether a method is part of the daemons' constant traffic, unlike the join of a machine.
func isDaemonTraffic(method string) bool {
	rest, internal := strings.CutPrefix(method, "/wherry.internal.v1.")
	service, _, _ := strings.Cut(rest, "/")
	return internal && slices.Contains([]string{"Raft", "Nodes", "PeerImages", "JobRepositories"}, service)
}

// Auditor records gRPC calls in an audit log, as package kubeapi does for HTTP, so
// that one audit policy covers both. Calls of Resources and Pods are recorded
// with the object and verb that they request, and calls of Volumes with their
// claim; other calls with the path of their method.
//
// A call ends here if its credentials are refused. They may be valid again at the next check, and the call would then succeed
// without a user in its event.
type Auditor struct {
	Log     *audit.Log
	Catalog api.Catalog
	User    func(context.Context) (api.User, error)
}

// Unary is the interceptor for unary calls.
func (a Auditor) Unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if a.Log == nil || unaudited(info.FullMethod) {
		return next(ctx, req)
	}
	call, refusal := a.call(ctx, info.FullMethod)
	if action, ok := unaryAction(info.FullMethod, req); ok {
		call.Target = a.versioned(action.Target)
	}
	call.URI += queryOf(req)
	// This fails only if the client is gone; then the header does not matter.
	_ = grpc.SetHeader(ctx, metadata.Pairs("audit-id", call.ID))
	e := a.Log.Begin(call)
	if refusal != nil {
		end(e, refusal)
		return nil, refusal
	}
	resp, err := next(audit.NewContext(ctx, e), req)
	if r, ok := resp.(interface{ GetObject() *wherryv1.Object }); ok && err == nil && e.Wants(audit.RequestResponse) {
		a.recordResponse(e, r.GetObject())
	}
	end(e, err)
	return resp, err
}

// Stream is the interceptor for streams. A stream is recorded when its first
// message arrives, because that message names the object.
func (a Auditor) Stream(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if a.Log == nil || unaudited(info.FullMethod) {
		return next(srv, s)
	}
	call, err := a.call(s.Context(), info.FullMethod)
	r := &recordedStream{ServerStream: s, a: a, call: call, identified: err == nil}
	_ = s.SetHeader(metadata.Pairs("audit-id", r.call.ID)) // as for unary calls
	// An error together with a name means that only the impersonation was refused.
	if err == nil || call.User.Name != "" {
		err = next(srv, r)
	}
	r.ended(err)
	return err
}

// recordedStream is a stream with its audit entry.
type recordedStream struct {
	grpc.ServerStream
	a    Auditor
	call audit.Call
	// identified is false if the impersonation was refused. The first message may still allow a constrained impersonation.
	identified bool

	mu           sync.Mutex // guards the entry: messages are sent and received concurrently
	begun, going bool
	over         bool
	entry        *audit.Entry
	purged       []string // for purgedAnnotation
}

// RecvMsg implements grpc.ServerStream.
func (r *recordedStream) RecvMsg(m any) error {
	// A handler asks for a second message only after it has authorized the call. An exec may then run for hours without any output.
	// It may also still fail, as after the upgrade of an HTTP connection.
	r.mu.Lock()
	if r.begun {
		r.noteRunningLocked()
	}
	r.mu.Unlock()
	err := r.ServerStream.RecvMsg(m)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil {
		r.begin(m)
	}
	return err
}

// SendMsg implements grpc.ServerStream.
func (r *recordedStream) SendMsg(m any) error {
	r.mu.Lock()
	r.noteRunningLocked()
	if response, ok := m.(*wherryv1.PurgeVolumesResponse); ok && r.entry != nil && !r.over {
		r.notePurged(response)
	}
	r.mu.Unlock()
	return r.ServerStream.SendMsg(m)
}

// noteRunningLocked writes the event ResponseStarted, once.
func (r *recordedStream) noteRunningLocked() {
	if r.going || r.over {
		return
	}
	r.begin(nil)
	r.going = true
	r.entry.Started(http.StatusOK)
}

// begin starts the audit entry unless it has started. first is the stream's first
// message, or nil if no message has arrived. The caller holds the lock.
func (r *recordedStream) begin(first any) {
	if r.begun || r.over {
		return
	}
	r.begun = true
	if t, verb := requested(r.call.Path, first); t != nil {
		r.call.Target = r.a.versioned(*t)
		r.call.Verb = verb
	}
	if t := claimTarget(r.call.Path, first); t != nil {
		r.call.Target = t
	}
	if action, ok := streamAction(r.call.Path, first); ok && !r.identified {
		if u, err := r.a.User(authn.WithAction(r.Context(), action)); err == nil {
			r.call.User = u
		}
	}
	r.call.URI += queryOf(first)
	r.entry = r.a.Log.Begin(r.call)
}

func (r *recordedStream) ended(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.begin(nil)
	r.over = true
	if err != nil && r.call.Path == wherryv1.Resources_Apply_FullMethodName {
		// The message may quote a Secret. The object's own entry has it, if the policy allows that.
		err = apierr.New(apierr.KindOf(err), "")
	}
	if len(r.purged) > 0 {
		r.entry.Annotate(purgedAnnotation, strings.Join(r.purged, ", "))
	}
	end(r.entry, err)
}

// claimTarget returns the claim of a call of Volumes, or only its namespace. It is nil for other calls. It is no action for
// streamAction, because such a call needs several rights.
func claimTarget(method string, first any) *api.Target {
	r, ok := first.(interface{ GetNamespace() string })
	if !ok || !strings.HasPrefix(method, "/"+wherryv1.Volumes_ServiceDesc.ServiceName+"/") {
		return nil
	}
	t := &api.Target{Version: "v1", Resource: "persistentvolumeclaims", Namespace: r.GetNamespace()}
	if named, ok := first.(interface{ GetClaim() string }); ok {
		t.Name = named.GetClaim()
	}
	return t
}

const (
	// purgedAnnotation is on the audit event of a purge. It lists the data, each as `NAMESPACE/CLAIM VOLUME@NODE`.
	purgedAnnotation = "wherry.dev/purged"
	// maxPurged limits that list, which then ends with an ellipsis.
	maxPurged = 1000
)

// notePurged adds to the list for purgedAnnotation. The caller holds the lock.
func (r *recordedStream) notePurged(response *wherryv1.PurgeVolumesResponse) {
	switch d := cmp.Or(response.GetRemoved(), response.GetDiscarded()); {
	case d == nil:
	case len(r.purged) < maxPurged:
		r.purged = append(r.purged, d.GetNamespace()+"/"+d.GetClaim()+" "+d.GetVolume()+"@"+d.GetNode())
	case len(r.purged) == maxPurged:
		r.purged = append(r.purged, "…")
	}
}

// dryRunQuery marks a call with validate_only in the audit log, like a dry run over HTTPS.
const dryRunQuery = "?dryRun=All"

// queryOf returns what follows the method in the URI of a request's entry.
func queryOf(request any) string {
	if r, ok := request.(interface{ GetValidateOnly() bool }); ok && r.GetValidateOnly() {
		return dryRunQuery
	}
	if r, ok := request.(*wherryv1.ExecRequest); ok && r.GetStart() != nil {
		return execQuery(r.GetStart())
	}
	return ""
}

// maxExecQuery is in bytes. A gRPC message can be much longer than a URL.
const maxExecQuery = 64 << 10

// execQuery describes an exec like its URL over HTTPS. It leaves out the environment, which may have passwords.
func execQuery(start *wherryv1.ExecStart) string {
	var query strings.Builder
	add := func(separator, key, value string) {
		if query.Len() <= maxExecQuery {
			query.WriteString(separator + key + "=" + url.QueryEscape(value[:min(len(value), maxExecQuery)]))
		}
	}
	add("?", "container", start.GetContainer())
	if start.GetUser() != "" {
		add("&", "user", start.GetUser())
	}
	for _, word := range start.GetCommand() {
		add("&", "command", word)
	}
	if query.Len() > maxExecQuery {
		return query.String()[:maxExecQuery] + "&truncated=true"
	}
	return query.String()
}

// versioned replaces an empty version by the preferred version.
func (a Auditor) versioned(t api.Target) *api.Target {
	if t.Version == "" {
		if k, ok := a.Catalog.Kinds().Resource(t.Group, "", t.Resource); ok {
			t.Version = k.Version
		}
	}
	return &t
}

func (a Auditor) recordResponse(e *audit.Entry, obj *wherryv1.Object) {
	if text := []byte(obj.GetJson()); json.Valid(text) {
		e.Response(json.RawMessage(text))
	} else if o, err := a.Catalog.Kinds().ObjectOf(obj.GetProtobuf()); err == nil {
		e.Response(o)
	}
}

// call describes a call, also if it returns the error with which the caller was refused.
func (a Auditor) call(ctx context.Context, method string) (c audit.Call, err error) {
	c = audit.Call{
		ID: string(uuid.NewUUID()), URI: method, Path: method, Received: time.Now(),
		Verb: verbOf(method),
	}
	c.User, err = a.User(ctx)
	if p, ok := peer.FromContext(ctx); ok && p.Addr != nil {
		if host, _, err := net.SplitHostPort(p.Addr.String()); err == nil {
			c.SourceIPs = []string{host}
		}
	}
	if md, ok := metadata.FromIncomingContext(ctx); ok {
		c.UserAgent = strings.Join(md.Get("user-agent"), " ")
	}
	return c, err
}

func end(e *audit.Entry, err error) {
	if err == nil {
		e.Decided(http.StatusOK)
		e.Complete(metav1.Status{Code: http.StatusOK})
		return
	}
	st := apierr.StatusOf(err)
	e.Response(&st)
	e.Decided(int(st.Code))
	e.Complete(st)
}
