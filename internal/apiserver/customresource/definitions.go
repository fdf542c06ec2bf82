// Package customresource serves the kinds that CustomResourceDefinitions describe. Definitions keeps
// the catalog of kinds up to date. Schemas, their defaults and rules are evaluated by Kubernetes' own
// libraries.
package customresource

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/apiextensions-apiserver/pkg/apihelpers"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apischema "k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/catalog"
	"github.com/wherry-project/wherry/internal/apiserver/webhook"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/cache"
	"github.com/wherry-project/wherry/internal/store"
)

// Resource is the resource of definitions in store keys.
const Resource = "customresourcedefinitions.apiextensions.k8s.io"

// Source is the part of the store that Definitions reads.
type Source interface {
	store.Reader
	store.Watcher
}

// Definitions extends a catalog with the kinds of the stored definitions.
type Definitions struct {
	source  Source
	catalog *catalog.Catalog
	schemas *schemas
	hooks   *webhook.Client

	mu       sync.Mutex
	revision uint64 // of the state that the catalog reflects
	known    map[string]*definition
}

// definition holds the state derived from one CustomResourceDefinition.
type definition struct {
	record   atomic.Pointer[api.Record]
	of       *apiextensionsv1.CustomResourceDefinition // only the fields that same compares
	versions []*version
}

// Follow returns the Definitions of a store. From then on, the catalog's Sync includes them. hooks calls
// the webhooks that convert objects.
func Follow(source Source, c *catalog.Catalog, hooks *webhook.Client) *Definitions {
	d := &Definitions{source: source, catalog: c, hooks: hooks, schemas: cache.New[*version, *schema](schemaBytes),
		known: map[string]*definition{}}
	c.Follow(d.sync)
	return d
}

// Run keeps the catalog up to date until ctx ends.
func (d *Definitions) Run(ctx context.Context, log *slog.Logger) error {
	retry := backoff.Backoff{First: 50 * time.Millisecond, Last: 5 * time.Second}
	for {
		err := d.follow(ctx)
		if ctx.Err() != nil {
			return nil //nolint:nilerr // the end of ctx is no failure
		}
		if !errors.Is(err, apierr.ErrExpired) {
			log.Warn("read custom resource definitions failed; retrying", "err", err)
		}
		if retry.Wait(ctx) != nil {
			return nil //nolint:nilerr // the end of ctx is no failure
		}
	}
}

// follow updates the catalog after each change of a definition, until the watch or an update fails.
func (d *Definitions) follow(ctx context.Context) error {
	snap, err := d.source.Snapshot(ctx, store.At{Level: store.Any})
	if err != nil {
		return err
	}
	w, err := d.source.Watch(ctx, store.Filter{Resource: Resource}, snap.Revision())
	if err != nil {
		return err
	}
	defer w.Stop()
	for {
		if err := d.apply(snap); err != nil {
			return err
		}
		if _, _, err := w.Next(ctx); err != nil {
			return err
		}
		if snap, err = d.source.Snapshot(ctx, store.At{Level: store.Any}); err != nil {
			return err
		}
	}
}

// sync includes every definition that was committed before the call.
func (d *Definitions) sync(ctx context.Context) error {
	snap, err := d.source.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return err
	}
	return d.apply(snap)
}

// apply updates the catalog from a snapshot, unless the catalog already reflects a later revision.
func (d *Definitions) apply(snap *store.Snapshot) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if snap.Revision() <= d.revision {
		return nil
	}
	changed := false
	present := map[string]bool{}
	for r := range snap.Scan(Resource, "", api.Key{}) {
		present[r.Name] = true
		was := d.known[r.Name]
		if was != nil && was.record.Load().Revision == r.Revision {
			continue
		}
		next, err := d.read(r, was)
		if err != nil {
			return err
		}
		if next != was {
			d.known[r.Name] = next
			changed = true
		}
	}
	for name := range d.known {
		if !present[name] {
			delete(d.known, name)
			changed = true
		}
	}
	if changed {
		if err := d.extendLocked(); err != nil {
			return err
		}
	}
	d.revision = snap.Revision()
	return nil
}

// extendLocked adds the kinds of all definitions to the catalog. It skips kinds that are built in or belong
// to another definition; the latter happens only if a user edits a definition's status.
func (d *Definitions) extendLocked() error {
	var all []*api.Kind
	served := map[apischema.GroupKind]bool{}
	for _, name := range slices.Sorted(maps.Keys(d.known)) {
		versions := d.known[name].versions
		if slices.ContainsFunc(versions, func(v *version) bool { return d.catalog.BuiltIn(v.kind) || served[v.kind.GVK().GroupKind()] }) {
			continue
		}
		for _, v := range versions {
			all = append(all, v.kind)
			served[v.kind.GVK().GroupKind()] = true
		}
	}
	return d.catalog.Extend(all...)
}

// read derives a definition from a record. It returns was if the served kinds have not changed.
func (d *Definitions) read(r *api.Record, was *definition) (*definition, error) {
	crd := &apiextensionsv1.CustomResourceDefinition{}
	if err := crd.Unmarshal(r.Full()); err != nil {
		return nil, fmt.Errorf("decode %s: %w", r.Key, err)
	}
	if was != nil && same(was.of, crd) {
		was.record.Store(r)
		return was, nil
	}
	next := &definition{}
	next.record.Store(r)
	if established(crd) {
		next.versions = kindsOf(crd, &next.record, d.schemas, d.hooks)
	}
	next.of = &apiextensionsv1.CustomResourceDefinition{Status: crd.Status}
	next.of.UID = crd.UID
	next.of.Generation = crd.Generation
	next.of.DeletionTimestamp = crd.DeletionTimestamp
	return next, nil
}

// established reports whether the kinds of a definition are served. A terminating definition is served
// regardless of its conditions, so that its objects can be deleted.
func established(crd *apiextensionsv1.CustomResourceDefinition) bool {
	terminating := crd.DeletionTimestamp != nil && crd.Status.AcceptedNames.Kind != ""
	return terminating || apihelpers.IsCRDConditionTrue(crd, apiextensionsv1.Established)
}

// same reports whether two states of a definition describe the same kinds.
func same(a, b *apiextensionsv1.CustomResourceDefinition) bool {
	sameSpec := a.UID == b.UID && a.Generation == b.Generation
	sameStage := (a.DeletionTimestamp == nil) == (b.DeletionTimestamp == nil) && established(a) == established(b)
	return sameSpec && sameStage && equality.Semantic.DeepEqual(a.Status.AcceptedNames, b.Status.AcceptedNames)
}
