// Package audit records API requests with their user and result: as JSON lines
// in the format of Kubernetes' audit.k8s.io/v1 Events, in a rotated file. A
// policy determines how much is recorded for each request.
package audit

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"gopkg.in/natefinch/lumberjack.v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	auditapi "k8s.io/apiserver/pkg/apis/audit"
	kubeaudit "k8s.io/apiserver/pkg/audit"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/safeyaml"
)

// File configures the path and rotation of the audit log.
type File struct {
	Path string
	// MaxMiB is the size at which a new file is started. MaxFiles and MaxDays
	// bound the number and age of old files; 0 means no limit.
	MaxMiB, MaxFiles, MaxDays int
}

// Log writes audit events. It is safe for concurrent use. A nil Log records
// nothing.
type Log struct {
	policy *Policy
	out    io.WriteCloser
	log    *slog.Logger
	now    func() time.Time

	mu     sync.Mutex // guards failed
	failed time.Time
}

// Open returns a Log that writes to a file.
func Open(f File, p *Policy, log *slog.Logger) *Log {
	return New(&lumberjack.Logger{
		Filename:   f.Path,
		MaxSize:    f.MaxMiB,
		MaxBackups: f.MaxFiles,
		MaxAge:     f.MaxDays,
	}, p, log)
}

// New returns a Log that writes to out.
func New(out io.WriteCloser, p *Policy, log *slog.Logger) *Log {
	return &Log{policy: p, out: out, log: log, now: time.Now}
}

// Close closes the file.
func (l *Log) Close() error {
	if l == nil {
		return nil
	}
	return l.out.Close()
}

// Call describes a received request. Target is nil for a non-resource path.
type Call struct {
	ID        string
	URI       string
	Verb      string
	User      api.User
	Target    *api.Target
	Path      string
	SourceIPs []string
	UserAgent string
	Received  time.Time
	// WithoutRole cuts the URI. That of other users stays complete, since it has the command of an exec.
	WithoutRole bool
}

// Entry is the audit entry of one request. A nil Entry ignores all calls. It is
// not safe for concurrent use.
type Entry struct {
	l     *Log
	d     kubeaudit.RequestAuditConfig
	event event
}

type contextKey struct{}

// NewContext returns a context with the entry of the request that it belongs to.
func NewContext(ctx context.Context, e *Entry) context.Context {
	return context.WithValue(ctx, contextKey{}, e)
}

// FromContext returns the entry of the context's request, or nil.
func FromContext(ctx context.Context) *Entry {
	e, _ := ctx.Value(contextKey{}).(*Entry)
	return e
}

// event is an audit.k8s.io/v1 Event.
type event struct {
	Kind             string            `json:"kind"`
	APIVersion       string            `json:"apiVersion"`
	Level            Level             `json:"level"`
	AuditID          string            `json:"auditID"`
	Stage            auditapi.Stage    `json:"stage"`
	RequestURI       string            `json:"requestURI"`
	Verb             string            `json:"verb"`
	User             userInfo          `json:"user"`
	ImpersonatedUser *userInfo         `json:"impersonatedUser,omitempty"`
	Authentication   *authentication   `json:"authenticationMetadata,omitempty"`
	SourceIPs        []string          `json:"sourceIPs,omitempty"`
	UserAgent        string            `json:"userAgent,omitempty"`
	ObjectRef        *objectRef        `json:"objectRef,omitempty"`
	ResponseStatus   *metav1.Status    `json:"responseStatus,omitempty"`
	RequestObject    json.RawMessage   `json:"requestObject,omitempty"`
	ResponseObject   json.RawMessage   `json:"responseObject,omitempty"`
	Received         metav1.MicroTime  `json:"requestReceivedTimestamp"`
	StageAt          metav1.MicroTime  `json:"stageTimestamp"`
	Annotations      map[string]string `json:"annotations,omitempty"`
}

type authentication struct {
	Constraint string `json:"impersonationConstraint"`
}

type userInfo struct {
	Username string              `json:"username,omitempty"`
	UID      string              `json:"uid,omitempty"`
	Groups   []string            `json:"groups,omitempty"`
	Extra    map[string][]string `json:"extra,omitempty"`
}

type objectRef struct {
	Resource    string `json:"resource,omitempty"`
	Namespace   string `json:"namespace,omitempty"`
	Name        string `json:"name,omitempty"`
	APIGroup    string `json:"apiGroup,omitempty"`
	APIVersion  string `json:"apiVersion,omitempty"`
	Subresource string `json:"subresource,omitempty"`
}

func infoOf(u api.User) userInfo {
	return userInfo{Username: u.Name, UID: u.UID, Groups: u.Groups, Extra: u.Extra}
}

// Begin records that a request was received and returns its entry, or nil if the
// policy does not record the request.
func (l *Log) Begin(c Call) *Entry {
	if l == nil {
		return nil
	}
	real := ptr.Deref(c.User.By, c.User)
	d := l.policy.decide(real, c.Verb, c.Target, c.Path)
	if d.Level == None {
		return nil
	}
	e := &Entry{l: l, d: d, event: event{
		Kind: "Event", APIVersion: Group, Level: d.Level, AuditID: c.ID, RequestURI: c.URI, Verb: clip(c.Verb),
		User:      infoOf(real),
		SourceIPs: c.SourceIPs,
		UserAgent: clip(c.UserAgent),
		Received:  metav1.NewMicroTime(c.Received),
	}}
	if c.WithoutRole {
		e.event.RequestURI = clip(c.URI)
	}
	if c.User.By != nil {
		e.event.ImpersonatedUser = new(infoOf(c.User))
	}
	if c.User.Constraint != "" {
		e.event.Authentication = &authentication{c.User.Constraint}
	}
	if t := c.Target; t != nil {
		e.event.ObjectRef = &objectRef{
			clip(t.Resource), clip(t.Namespace), clip(t.Name), clip(t.Group), clip(t.Version), clip(t.Subresource),
		}
	}
	e.write(auditapi.StageRequestReceived)
	return e
}

// maxName bounds the user agent, each name and each message in an event, in bytes. Anyone can send megabytes, which take six times as much in JSON.
const maxName = 1024

func clip(name string) string { return strings.ToValidUTF8(name[:min(len(name), maxName)], "") }

// Wants reports whether the entry is recorded at level l or higher.
func (e *Entry) Wants(l Level) bool { return e != nil && e.d.Level.GreaterOrEqual(l) }

// Request records the object in the request, if the level includes it.
func (e *Entry) Request(obj any) {
	if e.Wants(Request) {
		e.event.RequestObject = e.encode(obj)
	}
}

// Patch is Request for a patch in JSON or YAML. Converting it is costly, so the request must be authorized.
func (e *Entry) Patch(patch []byte) {
	if !e.Wants(Request) {
		return
	}
	if j, err := safeyaml.ToJSON(patch); err == nil {
		e.Request(json.RawMessage(j))
	}
}

// Response records the object in the response, if the level includes it.
func (e *Entry) Response(obj any) {
	if e.Wants(RequestResponse) {
		e.event.ResponseObject = e.encode(obj)
	}
}

// maxObject bounds the size of an object in an event, in bytes.
const maxObject = 3 << 20

func (e *Entry) encode(obj any) json.RawMessage {
	b, raw := obj.(json.RawMessage)
	if !raw {
		var err error
		b, err = json.Marshal(obj)
		if err != nil {
			return nil
		}
	}
	if !json.Valid(b) || len(b) > maxObject {
		return nil
	}
	if e.d.OmitManagedFields {
		b = withoutManaged(b)
	}
	return b
}

// withoutManaged removes metadata.managedFields from an object or from the items
// of a list.
func withoutManaged(b []byte) []byte {
	var all map[string]any
	if json.Unmarshal(b, &all) != nil {
		return b
	}
	drop := func(v any) {
		if o, ok := v.(map[string]any); ok {
			if meta, ok := o["metadata"].(map[string]any); ok {
				delete(meta, "managedFields")
			}
		}
	}
	drop(all)
	if items, ok := all["items"].([]any); ok {
		for _, i := range items {
			drop(i)
		}
	}
	out, err := json.Marshal(all)
	if err != nil {
		return b
	}
	return out
}

// Annotate adds an annotation to the entry, for example about the authorization
// decision.
func (e *Entry) Annotate(key, value string) {
	if e == nil {
		return
	}
	if e.event.Annotations == nil {
		e.event.Annotations = map[string]string{}
	}
	e.event.Annotations[key] = value
}

// decided is the annotation key for the authorization decision.
const decided = "authorization.k8s.io/decision"

// Decided records the authorization decision, which it derives from the HTTP
// status of the response.
func (e *Entry) Decided(code int) {
	switch code {
	case http.StatusUnauthorized:
	case http.StatusForbidden:
		e.Annotate(decided, "forbid")
	default:
		e.Annotate(decided, "allow")
	}
}

// Started records that the response of a long-running request has started.
func (e *Entry) Started(code int) {
	if e != nil {
		e.event.ResponseStatus = &metav1.Status{Code: int32(code)}
		e.write(auditapi.StageResponseStarted)
	}
}

// Complete records the result of a request. For secrets and tokens, it omits the
// message unless the level includes objects, because an error message can quote
// the refused data.
func (e *Entry) Complete(st metav1.Status) {
	if e == nil {
		return
	}
	if e.secret() && !e.d.Level.GreaterOrEqual(Request) {
		st = withoutText(st)
	}
	e.event.ResponseStatus = clipped(st)
	e.write(auditapi.StageResponseComplete)
}

// clipped bounds the texts of a status, which can quote the request.
func clipped(st metav1.Status) *metav1.Status {
	const maxCauses = 10
	out := st.DeepCopy()
	out.Message = clip(out.Message)
	if d := out.Details; d != nil {
		d.Name = clip(d.Name)
		d.Group = clip(d.Group)
		d.Kind = clip(d.Kind)
		d.Causes = d.Causes[:min(len(d.Causes), maxCauses)]
		for i, c := range d.Causes {
			d.Causes[i] = metav1.StatusCause{Type: c.Type, Message: clip(c.Message), Field: clip(c.Field)}
		}
	}
	return out
}

// secret reports whether the request is about confidential data.
func (e *Entry) secret() bool {
	t := e.event.ObjectRef
	switch {
	case t == nil:
		return false
	case t.APIGroup == "":
		issuesToken := t.Resource == "serviceaccounts" && t.Subresource == "token"
		return t.Resource == "secrets" || issuesToken
	}
	return t.APIGroup == "authentication.k8s.io" && t.Resource == "tokenreviews"
}

// withoutText removes the messages from a status.
func withoutText(st metav1.Status) metav1.Status {
	st.Message = ""
	if d := st.Details; d != nil {
		st.Details = &metav1.StatusDetails{
			Name:              d.Name,
			Group:             d.Group,
			Kind:              d.Kind,
			UID:               d.UID,
			RetryAfterSeconds: d.RetryAfterSeconds,
		}
	}
	return st
}

// Panicked records that the handler of the request panicked.
func (e *Entry) Panicked(what string) {
	if e != nil {
		e.event.ResponseStatus = &metav1.Status{Status: metav1.StatusFailure, Reason: metav1.StatusReasonInternalError,
			Code: 500, Message: what}
		e.write(auditapi.StagePanic)
	}
}

func (e *Entry) write(stage auditapi.Stage) {
	if slices.Contains(e.d.OmitStages, stage) {
		return
	}
	e.event.Stage = stage
	e.event.StageAt = metav1.NewMicroTime(e.l.now())
	b, err := json.Marshal(&e.event)
	if err == nil {
		_, err = e.l.out.Write(append(b, '\n'))
	}
	if err != nil {
		e.l.lost(err)
	}
}

// lost logs that events could not be written, at most once a minute.
func (l *Log) lost(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now := l.now(); now.Sub(l.failed) > time.Minute {
		l.failed = now
		l.log.Error("write audit log failed; events are lost", "err", err)
	}
}
