package backupcatalog

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/robfig/cron/v3"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/settings"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/store"
)

// Catalog is the state of all backups in one snapshot.
type Catalog struct {
	Config
	Settings settings.Backup
	Recovery *Recovery
	// Entries begins with the state. It has an entry for each local claim, even before its first backup.
	Entries []*Entry
}

// Entry is a series with what the cluster says about it now.
type Entry struct {
	Series
	// Volume is nil for the state, and for a series that has ended.
	Volume *corev1.PersistentVolume
	// since is when the series could have had its first backup. A nil schedule means never.
	since          time.Time
	backups, drill cron.Schedule
	annotated      bool
}

// Current reports whether the series gets further backups.
func (e *Entry) Current() bool { return e.Claim == nil || e.Volume != nil }

// Load returns the catalog, or nil if backups are not configured.
func Load(s *store.Snapshot) (*Catalog, error) {
	config, revision, err := record.Read[Config](s, ConfigKey)
	if err != nil || revision == 0 {
		return nil, err
	}
	c := &Catalog{Config: config, Settings: settings.Read(s).Backup}
	if c.Recovery, _, err = record.Read[*Recovery](s, RecoveryKey); err != nil {
		return nil, err
	}
	state := &Entry{Series: Series{Name: job.StateRepository}, since: c.Since}
	state.backups, _ = claims.ParseSchedule(c.Settings.Schedule)
	state.drill, _ = claims.ParseSchedule(c.Settings.DrillSchedule)
	c.Entries = []*Entry{state}
	open := map[types.UID]*Entry{}
	for r := range s.Scan(Resource, c.ID, api.Key{}) {
		e := state
		if r.Name != state.Name {
			e = &Entry{}
			c.Entries = append(c.Entries, e)
		}
		if e.Series, err = record.Decode[Series](r); err != nil {
			return nil, err
		} else if !e.Closed {
			open[e.VolumeUID] = e
		}
	}
	volumes, err := store.List[*corev1.PersistentVolume](s, "persistentvolumes", "")
	for _, v := range volumes {
		if claim := claimOf(s, v); claim != nil {
			c.attach(s, open[v.UID], v, claim)
		}
	}
	slices.SortFunc(c.Entries[1:], func(a, b *Entry) int { return strings.Compare(a.Name, b.Name) })
	return c, err
}

// claimOf returns the claim of a local volume, or nil if the volume is not backed up.
func claimOf(s *store.Snapshot, v *corev1.PersistentVolume) *corev1.PersistentVolumeClaim {
	ref := v.Spec.ClaimRef
	if ref == nil || claims.LocalNode(v) == "" {
		return nil
	}
	claim, _ := s.Lookup(api.Key{Resource: "persistentvolumeclaims", Namespace: ref.Namespace,
		Name: ref.Name}).(*corev1.PersistentVolumeClaim)
	if claim == nil || claim.UID != ref.UID || claims.ForPod(claim) {
		return nil
	}
	return claim
}

// attach connects a volume with its series e, or with a new series if e is nil.
func (c *Catalog) attach(s *store.Snapshot, e *Entry, v *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) {
	for n := 1; e == nil; n++ {
		name := fmt.Sprintf("%s_%.100s_%s_%d", claim.Namespace, claim.Name, v.UID, n)
		if _, taken := s.Get(c.Key(name)); !taken {
			e = &Entry{Series: Series{Name: name, VolumeUID: v.UID}}
			c.Entries = append(c.Entries, e)
		}
	}
	e.Volume, e.Node, e.backups, e.drill = v, claims.Home(v), c.Entries[0].backups, c.Entries[0].drill
	if e.since = c.Since; v.CreationTimestamp.After(e.since) {
		e.since = v.CreationTimestamp.Time
	}
	e.Claim = &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID, Labels: claim.Labels,
			Annotations: claims.OwnAnnotations(claim)},
		Spec: corev1.PersistentVolumeClaimSpec{AccessModes: claim.Spec.AccessModes, StorageClassName: new(claims.ClassOf(claim)),
			Resources: corev1.VolumeResourceRequirements{Requests: v.Spec.Capacity}},
	}
	text := claim.Annotations[claims.BackupSchedule]
	if ns := s.Lookup(api.Key{Resource: "namespaces", Name: claim.Namespace}); text == "" && ns != nil {
		text = ns.GetAnnotations()[claims.BackupSchedule]
	}
	if own, ok := claims.ParseSchedule(text); ok {
		if e.backups, e.annotated = own, true; own == nil {
			e.drill = nil
		}
	}
}

// Find returns the entry with a name, or nil.
func (c *Catalog) Find(name string) *Entry {
	if i := slices.IndexFunc(c.Entries, func(e *Entry) bool { return e.Name == name }); i >= 0 {
		return c.Entries[i]
	}
	return nil
}
