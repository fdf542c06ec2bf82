// Package apiserver is the single entry point to the cluster's state. It
// authorizes, defaults, admits and validates every write, whether by a user, a
// node or a controller, under the writer's identity, and then commits it as one
// compare-and-swap command of the store. Two transports call its methods:
// package kubeapi for Kubernetes' REST API, and package grpcapi for gRPC.
package apiserver

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/validate/content"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/apiserver/admission/dynamic"
	"github.com/wherry-project/wherry/internal/apiserver/alloc"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/apiserver/patch"
	"github.com/wherry-project/wherry/internal/apiserver/webhook"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// Config holds the dependencies of a Server.
type Config struct {
	Store store.Store
	Codec *api.Codec
	Alloc *alloc.Allocator
	// Roles holds the built-in roles: controllers.Roles.
	Roles authz.Roles
	// Now is the clock for creation and deletion timestamps. If it is nil,
	// time.Now is used.
	Now func() time.Time
	// LiveNode returns the time of the last heartbeat that this replica received
	// from a node, and whether there was one. Readers of the Node and its Lease see
	// this time, which is never stored. If LiveNode is nil, they see the stored time.
	LiveNode func(node string) (at time.Time, ok bool)
	// Voters returns the number of voting members. If it is nil, replicated claims get no warning about that number.
	Voters func() int
	// Computed holds the handlers of kinds that are not stored, by resource and
	// group, such as "pods.metrics.k8s.io". New adds the built-in handlers.
	Computed map[string]Computed
	// Tokens issues and reviews service account tokens. If it is nil, such
	// requests are refused.
	Tokens *authn.Accounts
	// Webhooks calls admission webhooks. If it is nil, webhooks behind Services are unreachable.
	Webhooks *webhook.Client
	// Log receives panics, and webhook failures that failurePolicy ignores. If it is nil, nothing is logged.
	Log *slog.Logger
}

// Server implements api.Resources over a store. It authorizes a request and passes it to one of its parts.
type Server struct {
	store   store.Store
	codec   *api.Codec
	authz   *authz.Authorizer
	dynamic *dynamic.Plugins
	merge   *patch.Fields
	log     *slog.Logger
	now     func() time.Time

	reader   *storeReader
	writer   *storeWriter
	scaler   *scaler
	computed *computedSet
	// posts holds the handlers of the subresources that clients create, by
	// resource and subresource.
	posts map[string]post
}

var _ api.Resources = (*Server)(nil)

// New returns a Server with the given configuration.
func New(cfg Config) *Server {
	cfg = cfg.withDefaults()
	s := &Server{
		store: cfg.Store,
		codec: cfg.Codec,
		authz: authz.New(cfg.Store, cfg.Roles),
		merge: patch.NewFields(cfg.Codec.Catalog()),
		log:   cfg.Log,
		now:   cfg.Now,
	}
	s.dynamic = dynamic.New(cfg.Webhooks, s.authz, s.merge, cfg.Log)
	plugins := &serverPlugins{authz: s.authz, alloc: cfg.Alloc, dynamic: s.dynamic, voters: cfg.Voters}
	s.reader = &storeReader{store: s.store, codec: s.codec, now: s.now, lastHeartbeat: cfg.LiveNode}
	s.writer = s.newWriter(plugins.chain(true))
	s.scaler = &scaler{writer: s.writer, codec: s.codec, merge: s.merge}

	// Webhooks have already seen the body of a binding or an eviction.
	unreviewed := s.newWriter(plugins.chain(false))
	binder := &podBinder{writer: unreviewed, codec: s.codec, now: s.now}
	evictor := &podEvictor{store: s.store, writer: unreviewed, codec: s.codec, now: s.now}
	issuer := &tokenIssuer{reader: s.reader, authz: s.authz, tokens: cfg.Tokens, now: s.now}
	s.posts = map[string]post{
		"pods/binding":          binder.bindPod,
		"pods/eviction":         evictor.evict,
		"serviceaccounts/token": issuer.requestToken,
	}

	reviews := &reviewServer{authz: s.authz, tokens: cfg.Tokens, now: s.now}
	handlers := reviews.authReviews()
	handlers["componentstatuses"] = components(s.store)
	handlers["bindings"] = Computed{Create: binder.bind, AnswersStatus: true}
	maps.Copy(handlers, cfg.Computed)
	s.computed = &computedSet{handlers: handlers, reader: s.reader}
	return s
}

func (c Config) withDefaults() Config {
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Webhooks == nil {
		c.Webhooks = webhook.New(func(context.Context, string, string, int32) (net.Conn, error) {
			return nil, apierr.Unavailable("this server has no connection to nodes")
		})
	}
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	return c
}

func (s *Server) newWriter(admit admission.Chain) *storeWriter {
	return &storeWriter{
		store: s.store,
		codec: s.codec,
		authz: s.authz,
		admit: admit,
		merge: s.merge,
		now:   s.now,
		log:   s.log,
	}
}

// Kinds returns the served kinds.
func (s *Server) Kinds() *api.Kinds { return s.codec.Kinds() }

// Codec returns the codec for the stored records.
func (s *Server) Codec() *api.Codec { return s.codec }

// Log returns the server's logger, which is never nil.
func (s *Server) Log() *slog.Logger { return s.log }

// resolve returns the kind of a target and checks that the target is valid for
// the verb.
func resolve(kinds *api.Kinds, t api.Target, verb string) (*api.Kind, error) {
	k, ok := kinds.Resource(t.Group, t.Version, t.Resource)
	if !ok {
		return nil, NoResource()
	}
	if t.Namespace != "" && !k.Namespaced {
		return nil, NoResource()
	}
	verbs := k.Verbs
	isStream := false
	if t.Subresource != "" {
		sub, ok := k.Subresource(t.Subresource)
		if !ok {
			return nil, NoResource()
		}
		verbs = sub.Verbs
		isStream = sub.IsStream()
	}
	if !slices.Contains(verbs, verb) {
		return nil, errMethod()
	}
	if isStream { // the verbs of proxy stand for HTTP methods, and give no right to the parent object
		return nil, errStream(k, t)
	}
	return k, shaped(k, t, verb)
}

// shaped checks that a target has the name and namespace that its verb needs.
func shaped(k *api.Kind, t api.Target, verb string) error {
	needsName := t.Subresource != "" || verb == "get" || verb == "update" || verb == "patch" || verb == "delete"
	switch {
	case needsName && t.Name == "":
		return apierr.BadRequest("resource name may not be empty")
	case needsName && k.Namespaced && t.Namespace == "":
		return apierr.New(apierr.ErrNotFound, "the server could not find the requested resource: %s are in namespaces, and none is named",
			k.KeyResource())
	case verb == "deletecollection" && k.Namespaced && t.Namespace == "":
		return errMethod() // collections can only be deleted in one namespace
	}
	return nil
}

// errMethod returns the error for a verb that the resource does not support.
func errMethod() error {
	return apierr.New(apierr.ErrMethodNotAllowed, "the server does not allow this method on the requested resource")
}

// NoResource returns the error for a resource that is not served.
func NoResource() error {
	return apierr.New(apierr.ErrNotFound, "the server could not find the requested resource")
}

// authorizedKind returns the kind of a target if u may perform verb on it. It
// authorizes before it looks the kind up, so an unauthorized caller cannot learn what
// exists.
func (s *Server) authorizedKind(u api.User, t api.Target, verb string) (*api.Kind, error) {
	if err := s.Authorize(u, t, verb); err != nil {
		return nil, err
	}
	return resolve(s.Kinds(), t, verb)
}

// authorizedKindOfList is authorizedKind for a collection. A list whose field selector requires one
// name needs only the permission to list that name.
func (s *Server) authorizedKindOfList(u api.User, t api.Target, sel api.Selection, verb string) (*api.Kind, error) {
	asked := t
	if asked.Name == "" && sel.Fields != nil {
		if name, ok := sel.Fields.RequiresExactMatch("metadata.name"); ok && len(content.IsPathSegmentName(name)) == 0 {
			asked.Name = name
		}
	}
	if err := s.Authorize(u, asked, verb); err != nil {
		return nil, err
	}
	return resolve(s.Kinds(), t, verb)
}

// HasRole reports whether u has more roles than every user or service account has by default.
func (s *Server) HasRole(u api.User) bool { return s.authz.HasRole(u) }

// AuthorizePath checks whether u may perform verb on a non-resource path.
func (s *Server) AuthorizePath(u api.User, verb, path string) error {
	return s.authz.Authorize(authz.Attributes{User: u, Verb: verb, Path: path})
}

// Authorize checks whether u may perform verb on t. Package kubeapi uses it for
// verbs that only HTTP has, such as impersonate.
func (s *Server) Authorize(u api.User, t api.Target, verb string) error {
	return s.authz.Authorize(authz.Attributes{User: u, Verb: verb, Target: t})
}

// timestamp returns a time as objects store it.
func timestamp(t time.Time) metav1.Time { return metav1.Time{Time: t.Truncate(time.Second)} }
