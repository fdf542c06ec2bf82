// Package migration carries out StorageVersionMigrations: it writes each object of a resource again, in the storage
// version. For a custom resource it then removes the former versions from the definition's status.storedVersions.
package migration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	migrationv1 "k8s.io/api/storagemigration/v1"
	"k8s.io/apiextensions-apiserver/pkg/apihelpers"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/customresource"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user and rights.
var Identity = reconcile.NewIdentity("storage-version-migrator").Allow("update", "*", "*")

const (
	resource = "storageversionmigrations.storagemigration.k8s.io"
	// batch objects are written at once, and pause leaves room for other writers between two batches.
	batch = 32
	pause = 100 * time.Millisecond
	// patience is how long a migration waits for its resource, whose definition may have been applied together with it.
	patience = time.Minute
)

// progress is only in the leader's memory. A new leader starts over, and finds nothing to write in the objects that are done.
type progress struct {
	uid     types.UID
	since   time.Time
	version string  // the storage version
	after   api.Key // the last object that is done
	done    int
}

type controller struct {
	write   reconcile.Writer
	catalog api.Catalog
	running map[string]*progress // by name; there is one worker
}

// New returns the controller. Updates by w must keep the managers of fields.
func New(w reconcile.Writer, catalog api.Catalog) reconcile.Controller {
	c := &controller{write: w, catalog: catalog, running: map[string]*progress{}}
	return reconcile.Controller{Name: Identity.Name, Inputs: []reconcile.Input{{Resource: resource}}, Reconcile: c.reconcile}
}

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	m, err := store.Get[*migrationv1.StorageVersionMigration](s, api.Key{Resource: resource, Name: key.Name})
	if err != nil || hasEnded(m) {
		delete(c.running, key.Name)
		return 0, apierr.IgnoreNotFound(err)
	}
	if p := c.running[m.Name]; p == nil || p.uid != m.UID {
		c.running[m.Name] = &progress{uid: m.UID, since: time.Now()}
	}
	next := m.DeepCopy()
	requeueAfter, err := c.step(ctx, s, next, c.running[m.Name])
	if !equality.Semantic.DeepEqual(next.Status, m.Status) {
		if _, failure := c.write.UpdateStatus(ctx, next); failure != nil && err == nil {
			err = apierr.IgnoreNotFound(failure)
		}
	}
	return requeueAfter, err
}

// hasEnded reports whether a migration has a result or is being deleted.
func hasEnded(m *migrationv1.StorageVersionMigration) bool {
	return m.DeletionTimestamp != nil || is(m, migrationv1.MigrationSucceeded) || is(m, migrationv1.MigrationFailed)
}

// step rewrites the next batch, and records the outcome in the status of m.
func (c *controller) step(
	ctx context.Context, s *store.Snapshot, m *migrationv1.StorageVersionMigration, p *progress,
) (time.Duration, error) {
	if err := c.catalog.Sync(ctx); err != nil { // the storage version may have changed just now
		return 0, err
	}
	k, ok := c.catalog.Kinds().Resource(m.Spec.Resource.Group, "", m.Spec.Resource.Resource)
	switch {
	case !ok && time.Since(p.since) < patience:
		return patience / 12, nil
	case !ok || k.Computed:
		end(m, migrationv1.MigrationFailed, "ResourceNotStored", "The cluster stores no resource "+m.Spec.Resource.String())
		return 0, nil
	}
	k = k.Stored()
	if p.version != k.Version {
		p.version = k.Version
		p.after = api.Key{}
		p.done = 0
	}
	if m.Status.ResourceVersion == "" {
		m.Status.ResourceVersion = strconv.FormatUint(s.Revision(), 10)
	}
	var records []*api.Record
	for r := range s.Scan(k.KeyResource(), "", p.after) {
		records = append(records, r)
		if len(records) == batch {
			break
		}
	}
	switch err := c.rewrite(ctx, s, records); {
	case errors.Is(err, apierr.ErrInvalid):
		end(m, migrationv1.MigrationFailed, "InvalidObject", "Correct the object and create another migration: "+err.Error())
		return 0, nil
	case err != nil:
		set(m, migrationv1.MigrationRunning, metav1.ConditionTrue, "Retrying", err.Error())
		return 0, err
	case len(records) > 0:
		p.after = records[len(records)-1].Key
		p.done += len(records)
		set(m, migrationv1.MigrationRunning, metav1.ConditionTrue, "Rewriting", "The objects are being stored in version "+k.Version)
		return pause, nil
	}
	if err := c.dropVersions(ctx, s, k); err != nil {
		return 0, err
	}
	end(m, migrationv1.MigrationSucceeded, "Rewritten", fmt.Sprintf("%d objects are stored in version %s", p.done, k.Version))
	return 0, nil
}

// rewrite updates objects without changing them, and returns the first error. An object that has changed since the snapshot has
// the storage version already.
func (c *controller) rewrite(ctx context.Context, s *store.Snapshot, records []*api.Record) error {
	errs := make([]error, len(records))
	reconcile.Each(ctx, len(records), func(i int) {
		obj, err := store.Decode[api.Object](s, records[i])
		if err == nil {
			_, err = c.write.Update(ctx, obj.DeepCopyObject().(api.Object))
		}
		if err != nil && !errors.Is(err, apierr.ErrConflict) && !errors.Is(err, apierr.ErrNotFound) {
			errs[i] = fmt.Errorf("rewrite %s: %w", records[i].Key, err)
		}
	})
	return cmp.Or(errs...)
}

// dropVersions leaves only the storage version in the status of a kind's definition, if the kind has a definition.
func (c *controller) dropVersions(ctx context.Context, s *store.Snapshot, k *api.Kind) error {
	if k.Schema == nil {
		return nil
	}
	crd, err := store.Get[*apiextensionsv1.CustomResourceDefinition](s, api.Key{Resource: customresource.Resource, Name: k.KeyResource()})
	if err != nil {
		return err
	}
	only := []string{k.Version}
	if version, err := apihelpers.GetCRDStorageVersion(crd); err != nil || version != k.Version {
		return errors.Join(err, fmt.Errorf("the storage version of %s is changing", crd.Name))
	}
	if slices.Equal(crd.Status.StoredVersions, only) {
		return nil
	}
	crd = crd.DeepCopy()
	crd.Status.StoredVersions = only
	_, err = c.write.UpdateStatus(ctx, crd)
	return err
}

func is(m *migrationv1.StorageVersionMigration, t migrationv1.MigrationConditionType) bool {
	return meta.IsStatusConditionTrue(m.Status.Conditions, string(t))
}

func set(m *migrationv1.StorageVersionMigration, t migrationv1.MigrationConditionType, to metav1.ConditionStatus, reason, text string) {
	text = strings.ToValidUTF8(text[:min(len(text), 1024)], "")
	meta.SetStatusCondition(&m.Status.Conditions, metav1.Condition{Type: string(t), Status: to, Reason: reason, Message: text})
}

// end records the result of a migration.
func end(m *migrationv1.StorageVersionMigration, result migrationv1.MigrationConditionType, reason, text string) {
	set(m, migrationv1.MigrationRunning, metav1.ConditionFalse, reason, "")
	set(m, result, metav1.ConditionTrue, reason, text)
}
