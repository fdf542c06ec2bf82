// Package fakebackups stands in for the backup scheduler and its repository, in tests of restores.
package fakebackups

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// Repository records its backups in the real catalog. Do not change it during a call.
type Repository struct {
	Store *store.Local
	// Bytes is the size of the next backups of claims.
	Bytes int64
	// Mount is the mount point of the directories.
	Mount string
	// Damaged is the ID of a backup that VerifyBackup refuses, and Endless that of a backup that it never finishes.
	Damaged, Endless string
	// Unreadable is the error of ReadNamespace, and Unserved a part of its result.
	Unreadable error
	Unserved   []string

	count  int
	states []state
}

type state struct {
	backupcatalog.Generation
	snap *store.Snapshot
}

// BackUp backs up some bound claims and directories of a namespace, and then the state.
// The backups get the IDs 00000001, 00000002 and so on.
func (r *Repository) BackUp(t testing.TB, namespace string, names ...string) {
	t.Helper()
	snap := r.Store.Mem().Snapshot()
	for _, name := range names {
		if d, isDirectory := hostdirs.Parse(name); isDirectory {
			r.add(t, backupcatalog.Series{
				Name:         name,
				Directory:    &backupcatalog.Directory{Namespace: namespace, Path: d.Path, Mount: r.Mount},
				NamespaceUID: snap.Lookup(api.Key{Resource: "namespaces", Name: namespace}).GetUID(),
				Node:         d.Node,
			})
			continue
		}
		claim := snap.Lookup(api.Key{Resource: "persistentvolumeclaims", Namespace: namespace, Name: name}).(*corev1.PersistentVolumeClaim)
		v := snap.Lookup(api.Key{Resource: "persistentvolumes", Name: claim.Spec.VolumeName}).(*corev1.PersistentVolume)
		series := backupcatalog.Series{
			Name:         string(v.UID),
			Claim:        claims.Template(claim),
			NamespaceUID: snap.Lookup(api.Key{Resource: "namespaces", Name: namespace}).GetUID(),
			Node:         claims.Home(v),
		}
		series.Claim.UID = claim.UID
		if claims.Replicated(v) {
			metav1.SetMetaDataAnnotation(&series.Claim.ObjectMeta, claims.WasReplicated, "true")
		}
		r.add(t, series)
	}
	r.states = append(r.states, state{r.add(t, backupcatalog.Series{Name: job.StateRepository}), snap})
}

func (r *Repository) add(t testing.TB, series backupcatalog.Series) backupcatalog.Generation {
	t.Helper()
	r.count++
	g := backupcatalog.Generation{ID: fmt.Sprintf("%08d", r.count), Time: time.Now(), Bytes: r.Bytes, Consistent: true}
	g.Due = g.Time
	config := backupcatalog.Config{ID: "id"}
	err := errors.Join(
		record.Update(t.Context(), r.Store, backupcatalog.ConfigKey, config, func(*backupcatalog.Config) {}),
		record.Update(t.Context(), r.Store, config.Key(series.Name), series, func(s *backupcatalog.Series) { s.Add(g) }),
	)
	if err != nil {
		t.Fatal(err)
	}
	return g
}

var errNoBackup = apierr.New(apierr.ErrNotFound, "there is no such backup")

// FindBackup implements restoreplan.Repository.
func (r *Repository) FindBackup(_ context.Context, namespace, claim, id string) (backupcatalog.Found, error) {
	catalog, err := backupcatalog.Load(r.Store.Mem().Snapshot())
	if err != nil {
		return backupcatalog.Found{}, err
	}
	for _, e := range catalog.Data() {
		if e.Namespace() != namespace || e.DataName() != claim {
			continue
		}
		for _, g := range slices.Backward(e.Generations) {
			if id == "" || id == g.ID {
				return backupcatalog.Found{Series: e.Series, Generation: g}, nil
			}
		}
	}
	return backupcatalog.Found{}, errNoBackup
}

// VerifyBackup implements history.Repository.
func (r *Repository) VerifyBackup(ctx context.Context, _, id string, data io.Writer) error {
	switch id {
	case r.Damaged:
		return errors.New("ciphertext verification failed")
	case r.Endless:
		time.Sleep(10 * time.Second)
		if _, err := data.Write(make([]byte, r.Bytes/2)); err != nil {
			return err
		}
		<-ctx.Done()
	}
	return ctx.Err()
}

// ReadNamespace implements restoreplan.Repository.
func (r *Repository) ReadNamespace(_ context.Context, q backupcatalog.NamespaceQuery) (backupcatalog.Namespace, error) {
	for _, s := range slices.Backward(r.states) {
		switch namespace := s.snap.Lookup(api.Key{Resource: "namespaces", Name: q.Name}); {
		case namespace == nil, s.isTooLate(q):
		case q.UID == "", q.UID == namespace.GetUID():
			return backupcatalog.Namespace{ID: s.ID, Time: s.Time, Objects: s.objects(namespace), Unserved: r.Unserved}, r.Unreadable
		}
	}
	return backupcatalog.Namespace{}, errNoBackup
}

func (s state) isTooLate(q backupcatalog.NamespaceQuery) bool {
	if q.LatestID != "" {
		return s.ID > q.LatestID
	}
	return !q.LatestTime.IsZero() && s.Time.After(q.LatestTime)
}

func (s state) objects(namespace api.Object) []api.Object {
	all := []api.Object{namespace}
	for resource := range s.snap.Resources() {
		for stored := range s.snap.Scan(resource, namespace.GetName(), api.Key{}) {
			if obj := s.snap.Lookup(stored.Key); obj != nil {
				all = append(all, obj)
			}
		}
	}
	return all
}
