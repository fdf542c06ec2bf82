// Package volumeservice implements wherry.v1.Volumes. A call checks its request with package transfers, stores it, and reports
// what the controllers and the nodes make of it. It acts only with the caller's rights, and keeps nothing that another member needs.
package volumeservice

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

const (
	// maxStreams limits the open calls of one user.
	maxStreams = 32
	// followLimit is how long one call follows its request.
	followLimit = 24 * time.Hour
	// writeTimeout limits the writes that go on after their call has ended.
	writeTimeout = 30 * time.Second
	// maxRequestID limits a request_id, in bytes.
	maxRequestID = 128
)

// Objects reads and writes objects with the rights of one user. apiserver.Direct provides it.
type Objects interface {
	transfers.Objects
	Delete(ctx context.Context, key api.Key, o metav1.DeleteOptions) error
}

// Service serves wherry.v1.Volumes.
type Service struct {
	wherryv1.UnimplementedVolumesServer

	// Identify authenticates the caller.
	Identify func(ctx context.Context) (api.User, error)
	// Authorize returns an error unless the user may perform verb on the target.
	Authorize func(u api.User, t api.Target, verb string) error
	// As returns the API for a user.
	As func(u api.User) Objects
	// Node returns the client of a node.
	Node func(name string) internalv1.NodeClient
	// Voters returns the number of voting members.
	Voters func() int

	mu      sync.Mutex
	streams map[string]int // by user
}

// call is one call of a user.
type call struct {
	*transfers.Client
	objects  Objects
	nodes    nodes
	progress *progress
	user     string
	// authorize checks a right of the user.
	authorize func(t api.Target, verb string) error
	// request stands for the user, the request_id and the arguments. It is empty without a request_id.
	request string
	// followOnly means that the call follows a request, and must not store one.
	followOnly bool
}

// trial returns a copy of the call that only checks its writes.
func (c *call) trial() *call {
	trial := *c
	trial.Client = new(*c.Client)
	trial.ValidateOnly = true
	return &trial
}

// serve runs a call about a namespace, or about all if that is empty. claim names the subject of its refusals.
func (s *Service) serve(ctx context.Context, namespace, claim string, do func(context.Context, *call) error) error {
	u, err := s.Identify(ctx)
	if err != nil {
		return err
	}
	if problems := validation.IsDNS1123Label(namespace); namespace != "" && len(problems) > 0 {
		return apierr.BadField("namespace", "%s", problems[0])
	}
	if err := s.enter(u.Name); err != nil {
		return err
	}
	defer s.leave(u.Name)
	authorize := func(t api.Target, verb string) error { return s.Authorize(u, t, verb) }
	c := &call{
		objects:   s.As(u),
		nodes:     nodes{client: s.Node, authorize: authorize},
		progress:  &progress{},
		user:      u.Name,
		authorize: authorize,
	}
	c.Client = &transfers.Client{Objects: c.objects, Nodes: volumedata.Disks(c.nodes.read), Namespace: namespace, Report: c.progress}
	subject := "cluster"
	if claim != "" {
		subject = "persistentvolumeclaims/" + namespace + "/" + claim
	}
	return transfers.StatusError(do(ctx, c), subject)
}

func (s *Service) enter(user string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.streams[user] >= maxStreams {
		return apierr.TooManyRequests(fmt.Sprintf("a user may have %d calls about volumes open: end one first", maxStreams), time.Second)
	}
	if s.streams == nil {
		s.streams = map[string]int{}
	}
	s.streams[user]++
	return nil
}

func (s *Service) leave(user string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.streams[user]--
	if s.streams[user] == 0 {
		delete(s.streams, user)
	}
}

// claimRequest is a request about one claim.
type claimRequest interface {
	GetNamespace() string
	GetClaim() string
}

// serveClaim is serve for a request about one claim.
func (s *Service) serveClaim(ctx context.Context, r claimRequest, do func(context.Context, *call) error) error {
	return s.serve(ctx, r.GetNamespace(), r.GetClaim(), func(ctx context.Context, c *call) error {
		if err := cmp.Or(checkName("namespace", r.GetNamespace()), checkName("claim", r.GetClaim())); err != nil {
			return err
		}
		return do(ctx, c)
	})
}

// longRequest is a request whose work continues without its call.
type longRequest interface {
	proto.Message
	claimRequest
	GetRequestId() string
	GetValidateOnly() bool
	GetFollowOnly() bool
}

// errSuperseded ends a call with follow_only that would have to store its request again.
var errSuperseded = transfers.Refuse(transfers.Busy,
	"the request has failed, or was cancelled or replaced meanwhile: `wherry volume list` shows the claim's state")

// following is the API of a call with follow_only. It still deletes a snapshot that has failed.
type following struct{ Objects }

// Create implements Objects.
func (following) Create(context.Context, api.Object) (api.Object, error) { return nil, errSuperseded }

// Update implements Objects.
func (following) Update(context.Context, api.Object) (api.Object, error) { return nil, errSuperseded }

// serveLong is serveClaim for a long call. send sends one response.
func (s *Service) serveLong(
	ctx context.Context, r longRequest, send func(*wherryv1.Progress) error, do func(context.Context, *call) error,
) error {
	return s.serveClaim(ctx, r, func(ctx context.Context, c *call) error {
		if len(r.GetRequestId()) > maxRequestID {
			return apierr.BadField("request_id", "must have at most %d bytes", maxRequestID)
		}
		c.request = requestName(c.user, r)
		c.ValidateOnly = r.GetValidateOnly()
		c.followOnly = r.GetFollowOnly()
		if c.followOnly {
			c.objects = following{c.objects}
			c.Objects = c.objects
		}
		c.progress.send = send
		tooLong := apierr.Unavailable("the call has lasted for %v: repeat it with the same request_id", followLimit)
		ctx, cancel := context.WithTimeoutCause(ctx, followLimit, tooLong)
		defer cancel()
		return do(ctx, c)
	})
}

// requestName returns a hash of a user and a request_id, a dot, and a hash of the arguments; or "" without a request_id.
func requestName(user string, r longRequest) string {
	if r.GetRequestId() == "" {
		return ""
	}
	m := r.ProtoReflect()
	arguments := string(m.Descriptor().Name())
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		if f := fields.Get(i); m.Has(f) && f.Name() != "validate_only" && f.Name() != "follow_only" {
			arguments += fmt.Sprintf(" %d=%q", f.Number(), m.Get(f).String())
		}
	}
	id := sha256.Sum256(fmt.Appendf(nil, "%q %q", user, r.GetRequestId()))
	all := sha256.Sum256([]byte(arguments))
	return fmt.Sprintf("%x.%x", id[:12], all[:8])
}

// requested returns the objects that an earlier call with the same request_id has written.
func requested[T metav1.Object](request string, objects []T) (found []T, err error) {
	id, _, _ := strings.Cut(request, ".")
	for _, obj := range objects {
		switch stored, _ := transfers.RequestOf(obj); {
		case request == "":
		case stored == request:
			found = append(found, obj)
		case strings.HasPrefix(stored, id+"."):
			return nil, apierr.New(apierr.ErrAlreadyExists, "the request_id was used with other arguments: choose a new ID")
		}
	}
	return found, nil
}

// checkName checks a required field with the name of an object.
func checkName(field, name string) error {
	if name == "" {
		return apierr.Required(field)
	}
	return checkOptionalName(field, name)
}

func checkOptionalName(field, name string) error {
	if problems := validation.IsDNS1123Subdomain(name); name != "" && len(problems) > 0 {
		return apierr.BadField(field, "%s", problems[0])
	}
	return nil
}

// mayWriteVolumes checks the right that every request for a transfer needs, so that others learn nothing from a refusal.
func (c *call) mayWriteVolumes() error {
	return c.authorize(api.Target{Version: "v1", Resource: "persistentvolumes"}, "update")
}

// progress implements transfers.Reporter. It holds everything back until begin, because the first response of a long call
// says that the request is stored.
type progress struct {
	send    func(*wherryv1.Progress) error
	begun   bool
	detail  string
	pending []string // warnings
}

// begin sends the first response.
func (p *progress) begin() {
	p.begun = true
	p.flush("")
}

func (p *progress) flush(problem string) {
	if p.begun {
		_ = p.send(&wherryv1.Progress{Detail: p.detail, Problem: problem, Warnings: p.pending}) // a failure ends the call's context
		p.pending = nil
	}
}

// Warn implements transfers.Reporter.
func (p *progress) Warn(warning string) {
	if !slices.Contains(p.pending, warning) {
		p.pending = append(p.pending, warning)
	}
	p.flush("")
}

// Retry implements transfers.Reporter.
func (p *progress) Retry(problem string) { p.flush(problem) }

// Show implements transfers.Reporter.
func (p *progress) Show(detail string) {
	if detail != p.detail {
		p.detail = detail
		p.flush("")
	}
}
