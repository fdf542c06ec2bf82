// Package dynamic contains the admission plug-ins whose rules the users define: webhooks, and policies
// with expressions.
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

// Plugins holds what the plug-ins derive from the configured webhooks and policies. It is safe for
// concurrent use.
type Plugins struct {
	client *webhook.Client
	authz  *authz.Authorizer
	fields *patch.Fields
	log    *slog.Logger

	mu sync.Mutex
	// ready holds what was derived from objects, so that it is compiled once per change.
	ready map[api.Key]derived
}

type derived struct {
	uid      string
	revision uint64
	value    any
}

// New returns the plug-ins, which call webhooks with client. fields knows the structure of all kinds.
func New(client *webhook.Client, a *authz.Authorizer, fields *patch.Fields, log *slog.Logger) *Plugins {
	return &Plugins{client: client, authz: a, fields: fields, log: log, ready: map[api.Key]derived{}}
}

// Mutating returns the plug-in that lets policies and webhooks change objects.
func (p *Plugins) Mutating() admission.Plugin {
	return admission.Plugin{Name: "DynamicMutation", Call: p.mutate, Wanted: p.wanted(mutatingHooks, mutatingPolicies, mutatingBindings)}
}

// Validating returns the plug-in that lets policies and webhooks refuse requests.
func (p *Plugins) Validating() admission.Plugin {
	return admission.Plugin{Name: "DynamicValidation", Call: p.validate,
		Wanted: p.wanted(validatingHooks, validatingPolicies, validatingBindings)}
}

// wanted returns a function that reports whether a request may concern a webhook or policy. Most requests
// do not, and must not pay for those that do.
func (p *Plugins) wanted(hooks, policies, bindings string) func(r *admission.Request) bool {
	return func(r *admission.Request) bool {
		if r.Snapshot.Count(hooks, "") == 0 && r.Snapshot.Count(bindings, "") == 0 || exempt(r.Kind) {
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

// hooks returns the configured webhooks in the order of the names of their configurations.
func (p *Plugins) hooks(snap *store.Snapshot, resource string) []*hook {
	var out []*hook
	for r := range snap.Scan(resource, "", api.Key{}) {
		out = append(out, derive(p, snap, r, hooksOf)...)
	}
	return out
}

// derive returns what a function makes of the object of a record. The function is called once for each
// state of the object.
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

// maxReady bounds the objects of which the derived state is remembered. Most of them are deleted.
const maxReady = 4096

// Reviews returns the chain for requests whose body is not stored, such as an eviction.
func (p *Plugins) Reviews() admission.Chain { return admission.Chain{p.Mutating(), p.Validating()} }
