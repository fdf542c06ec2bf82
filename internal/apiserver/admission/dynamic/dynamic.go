// Package dynamic implements user-defined admission: mutating and validating webhooks, and admission
// policies with CEL expressions.
package dynamic

import (
	"log/slog"
	"sync"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/apiserver/patch"
	"github.com/wherry-project/wherry/internal/apiserver/webhook"
	"github.com/wherry-project/wherry/internal/store"
)

// Plugins runs the configured webhooks and policies, and caches their compiled form. It is safe
// for concurrent use.
type Plugins struct {
	client *webhook.Client
	authz  *authz.Authorizer
	fields *patch.Fields
	log    *slog.Logger

	mu sync.Mutex
	// ready caches the compiled form of each configuration object, so that each revision
	// is compiled once.
	ready map[api.Key]derived
}

type derived struct {
	uid      string
	revision uint64
	value    any
}

// New returns the plug-ins, which call webhooks with client. fields provides the schemas for
// ApplyConfiguration mutations.
func New(client *webhook.Client, a *authz.Authorizer, fields *patch.Fields, log *slog.Logger) *Plugins {
	return &Plugins{client: client, authz: a, fields: fields, log: log, ready: map[api.Key]derived{}}
}

// Mutating returns the plug-in that runs mutating policies and webhooks.
func (p *Plugins) Mutating() admission.Plugin {
	return admission.Plugin{Name: "DynamicMutation", Call: p.mutate, Wanted: p.wanted(mutatingHooks, mutatingPolicies, mutatingBindings)}
}

// Validating returns the plug-in that runs validating policies and webhooks.
func (p *Plugins) Validating() admission.Plugin {
	return admission.Plugin{Name: "DynamicValidation", Call: p.validate,
		Wanted: p.wanted(validatingHooks, validatingPolicies, validatingBindings)}
}

// wanted returns a fast check of whether any webhook or policy may match a request, so that unmatched
// requests skip the plug-in.
func (p *Plugins) wanted(hooks, policies, bindings string) func(r *admission.Request) bool {
	return func(r *admission.Request) bool {
		noneConfigured := r.Snapshot.Count(hooks, "") == 0 && r.Snapshot.Count(bindings, "") == 0
		if noneConfigured || Exempt(r.Kind) || admission.FailsOver(r) {
			return false
		}
		asked := newRequest(r)
		for _, h := range p.hooks(r.Snapshot, hooks) {
			if h.unconfigured != nil {
				return true
			}
			if _, ok := h.matcher.ruled(asked); ok && len(h.matcher.rules) > 0 {
				return true
			}
		}
		return p.bound(asked, policies, bindings)
	}
}

// hooks returns the configured webhooks, sorted by the name of their configuration.
func (p *Plugins) hooks(snap *store.Snapshot, resource string) []*hook {
	var out []*hook
	for r := range snap.Scan(resource, "", api.Key{}) {
		out = append(out, derive(p, snap, r, hooksOf)...)
	}
	return out
}

// derive returns from(obj) for the object in r. The result is cached per UID and revision.
func derive[T any](p *Plugins, snap *store.Snapshot, r *api.Record, from func(obj api.Object) T) T {
	p.mu.Lock()
	defer p.mu.Unlock()
	if d, ok := p.ready[r.Key]; ok && d.revision == r.Revision && d.uid == r.UID {
		return d.value.(T)
	}
	obj, err := store.Decode[api.Object](snap, r)
	if err != nil { // stored objects are valid
		var none T
		return none
	}
	value := from(obj)
	if len(p.ready) >= maxReady {
		clear(p.ready)
	}
	p.ready[r.Key] = derived{r.UID, r.Revision, value}
	return value
}

// maxReady limits the size of the cache, which would otherwise accumulate the entries of deleted
// objects.
const maxReady = 4096

// Reviews returns the chain for requests whose body is not stored, such as an eviction.
func (p *Plugins) Reviews() admission.Chain { return admission.Chain{p.Mutating(), p.Validating()} }
