package grpcapi

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/documents"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/audit"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/keyed"
)

const (
	// maxManifest limits a manifest, as text and as JSON, to the size of a request body over HTTPS.
	maxManifest   = 3 << 20
	smallManifest = 16 << 10
	maxObjects    = 2000
	// objectTime limits the check or the write of one object.
	objectTime = time.Minute
	// defaultManager is the field manager of `kubectl apply --server-side`.
	defaultManager = "kubectl"
)

// Apply implements wherryv1.ResourcesServer.
func (g *Service) Apply(r *wherryv1.ApplyRequest, out grpc.ServerStreamingServer[wherryv1.ApplyResponse]) error {
	u, err := g.user(out.Context())
	if err != nil {
		return err
	}
	if !g.s.HasRole(u) { // no object can be authorized before the manifest is parsed, and aliases make even a small one costly
		return apierr.New(apierr.ErrForbidden, "a user without a role cannot apply a manifest; ask an administrator for a role")
	}
	a := &application{
		server:       g.s,
		auditor:      Auditor{Log: g.Audit, User: g.user},
		user:         u,
		parser:       g.parser,
		validateOnly: r.GetValidateOnly(),
		namespace:    cmp.Or(r.GetNamespace(), metav1.NamespaceDefault),
		options: api.WriteOptions{
			FieldManager:    cmp.Or(r.GetFieldManager(), defaultManager),
			AdoptClientSide: r.GetFieldManager() == "" || r.GetFieldManager() == defaultManager,
			Force:           r.GetForce(),
			FieldValidation: api.ValidateIgnore, // the parser has refused duplicate fields, and an apply refuses unknown fields
		},
	}
	return g.stream("results", func(unread *time.Timer) error {
		leave, err := g.EnterWrite(u)
		if err != nil {
			return err
		}
		defer leave()
		return a.run(out.Context(), r.GetManifest(), func(result *wherryv1.ApplyResponse) error {
			unread.Reset(g.Unread)
			defer unread.Stop()
			return out.Send(result)
		})
	})
}

// application is one call of Apply.
type application struct {
	server       *apiserver.Server
	auditor      Auditor
	user         api.User
	namespace    string
	options      api.WriteOptions
	validateOnly bool
	parser       *parser
}

// step is an object of a manifest that has passed its check.
type step struct {
	documents.Object
	target api.Target
	// predicted is the result of the check.
	predicted *wherryv1.ApplyResponse
	// newlyDefined means that an earlier document creates or changes the definition of the object's kind.
	newlyDefined bool
}

func (a *application) run(ctx context.Context, manifest string, send func(*wherryv1.ApplyResponse) error) error {
	objects, err := a.parseInTurn(ctx, manifest)
	if err != nil {
		return err
	}
	steps, err := a.checkAll(ctx, objects)
	if err != nil {
		return err
	}
	for _, s := range steps {
		result := s.predicted
		if a.validateOnly {
			end(a.beginAudit(ctx, s), nil)
		} else if result, err = a.write(ctx, s); err != nil {
			return inDocument(s.Object, err)
		}
		if err := send(result); err != nil {
			return err
		}
	}
	return nil
}

// parseInTurn parses only one large manifest at a time. The trees of YAML take up to 300 times the size of its text, and
// no object can be authorized before.
func (a *application) parseInTurn(ctx context.Context, manifest string) ([]documents.Object, error) {
	if len(manifest) <= smallManifest {
		return parse(manifest)
	}
	release, err := a.parser.acquire(ctx, a.user)
	if err != nil {
		return nil, err
	}
	defer release()
	return parse(manifest)
}

// parser admits one large manifest at a time. Users take turns. Its zero value is ready.
type parser struct {
	users keyed.Slots[string]
	all   keyed.Slots[struct{}]
}

// acquire waits for the user's turn, for at most objectTime.
func (p *parser) acquire(ctx context.Context, u api.User) (release func(), _ error) {
	waiting, cancel := context.WithTimeout(ctx, objectTime)
	defer cancel()
	busy := apierr.TooManyRequests("this member is busy with other large manifests; try again later", time.Second)
	releaseUser, ok := p.users.Acquire(waiting.Done(), u.QuotaName(), 1)
	if !ok {
		return nil, cmp.Or(ctx.Err(), error(busy))
	}
	releaseAll, ok := p.all.Acquire(waiting.Done(), struct{}{}, 1)
	if !ok {
		releaseUser()
		return nil, cmp.Or(ctx.Err(), error(busy))
	}
	return func() {
		releaseAll()
		releaseUser()
	}, nil
}

// parse returns the objects of a manifest.
func parse(manifest string) ([]documents.Object, error) {
	if len(manifest) > maxManifest {
		return nil, apierr.BadField("manifest", "has %d bytes, and the limit is %d; send its documents in several calls",
			len(manifest), maxManifest)
	}
	var objects []documents.Object
	size := 0
	for o, err := range documents.Parse([]byte(manifest)) {
		size += len(o.JSON)
		switch {
		case err != nil:
			return nil, inDocument(o, apierr.BadRequest("%w", err))
		case len(objects) == maxObjects:
			return nil, inDocument(o, apierr.BadRequest("more than %d objects; send the documents in several calls", maxObjects))
		case size > maxManifest:
			return nil, inDocument(o, apierr.BadRequest("more than %d bytes as JSON; send the documents in several calls", maxManifest))
		}
		objects = append(objects, o)
	}
	if len(objects) == 0 {
		return nil, apierr.BadField("manifest", "has no objects")
	}
	return objects, nil
}

func (a *application) write(ctx context.Context, s step) (*wherryv1.ApplyResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, objectTime)
	defer cancel()
	if s.newlyDefined {
		if err := awaitKind(ctx, a.server.Codec().Catalog(), s.target); err != nil {
			return nil, err
		}
	}
	entry := a.beginAudit(ctx, s)
	v, err := a.server.Patch(audit.NewContext(ctx, entry), a.user, s.target, types.ApplyPatchType, s.JSON, a.options)
	var obj api.Object
	if err == nil {
		obj, err = a.objectOf(v)
	}
	if err == nil {
		entry.Response(obj)
	}
	end(entry, err)
	if err != nil {
		return nil, err
	}
	return s.result(outcomeOf(v), obj.GetGeneration(), v.Warnings), nil
}

// beginAudit records an object as a patch of its own, so that the audit policy's rules for its resource apply.
func (a *application) beginAudit(ctx context.Context, s step) *audit.Entry {
	if a.auditor.Log == nil {
		return nil
	}
	c, _ := a.auditor.call(ctx, wherryv1.Resources_Apply_FullMethodName)
	c.User = a.user // an earlier object of the manifest may have revoked the token
	c.Verb = "patch"
	if a.validateOnly {
		c.URI += dryRunQuery
	}
	c.Target = &s.target
	entry := a.auditor.Log.Begin(c)
	entry.Request(json.RawMessage(s.JSON))
	return entry
}

func (a *application) objectOf(v api.Value) (api.Object, error) {
	decoded, err := objectOf(a.server.Codec(), v)
	if err != nil {
		return nil, err
	}
	obj, ok := decoded.(api.Object)
	if !ok {
		return nil, fmt.Errorf("an apply has returned a %T", decoded)
	}
	return obj, nil
}

// awaitKind waits until a controller has accepted the definition of a target's kind.
func awaitKind(ctx context.Context, catalog api.Catalog, t api.Target) error {
	if err := catalog.Sync(ctx); err != nil {
		return err
	}
	for ctx.Err() == nil {
		kinds := catalog.Kinds()
		if _, served := kinds.Resource(t.Group, t.Version, t.Resource); served {
			return nil
		}
		unchanged, cancel := catalog.While(ctx, kinds)
		<-unchanged.Done()
		cancel()
	}
	return apierr.New(apierr.ErrTimeout, "its definition has not become established; see `wherry describe crd %s.%s`", t.Resource, t.Group)
}

func outcomeOf(v api.Value) wherryv1.ApplyOutcome {
	switch {
	case v.Created:
		return wherryv1.ApplyOutcome_APPLY_OUTCOME_CREATED
	case v.Unchanged:
		return wherryv1.ApplyOutcome_APPLY_OUTCOME_UNCHANGED
	default:
		return wherryv1.ApplyOutcome_APPLY_OUTCOME_CONFIGURED
	}
}

func (s step) result(outcome wherryv1.ApplyOutcome, generation int64, warnings []string) *wherryv1.ApplyResponse {
	t := s.target
	return &wherryv1.ApplyResponse{
		Document:   int32(s.Document),
		Target:     &wherryv1.Target{Group: t.Group, Version: t.Version, Resource: t.Resource, Namespace: t.Namespace, Name: t.Name},
		Kind:       s.GVK.Kind,
		Outcome:    outcome,
		Generation: generation,
		Warnings:   warnings,
	}
}

// inDocument adds the document to the message of an error, and makes its fields begin with manifest[NUMBER]. The kind remains.
func inDocument(o documents.Object, err error) error {
	where := fmt.Sprint("document ", o.Document)
	if o.Name != "" {
		where += fmt.Sprintf(" (%.63s %.253s)", o.GVK.Kind, o.Name)
	}
	s := apierr.StatusOf(err)
	s.Message = "manifest: " + where + ": " + s.Message
	if apierrors.HasStatusCause(err, metav1.CauseTypeFieldManagerConflict) {
		s.Message += "; remove these fields from the manifest, or set force to take them over"
	}
	if errors.Is(err, apierr.ErrFailedPrecondition) { // its causes name no fields
		return apierr.FromStatus(s)
	}
	document := fmt.Sprintf("manifest[%d]", o.Document)
	s.Details = cmp.Or(s.Details, &metav1.StatusDetails{})
	for i, c := range s.Details.Causes {
		if c.Field != "" {
			s.Details.Causes[i].Field = document + "." + strings.TrimPrefix(c.Field, ".")
		}
	}
	if !apierr.HasField(err) {
		s.Details.Causes = append(s.Details.Causes, metav1.StatusCause{Type: metav1.CauseType(s.Reason), Field: document})
	}
	return apierr.FromStatus(s)
}
