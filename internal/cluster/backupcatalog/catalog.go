package backupcatalog

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/robfig/cron/v3"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Catalog is the state of all backups in one snapshot.
type Catalog struct {
	Config
	Settings settings.Backup
	Recovery *Recovery
	// Entries begins with the state. It has an entry for each local claim and each directory, even before its first backup.
	Entries []*Entry
}

// Entry is a series with what the cluster says about it now.
type Entry struct {
	Series
	// Stored means that the series has a record.
	Stored bool
	// Volume is nil for the state, for a directory, and for a series that has ended.
	Volume *corev1.PersistentVolume
	// Named means that the namespace still names the directory for backups, and Pods has the pods that do so, on any node.
	Named bool
	Pods  []*corev1.Pod
	// Fenced means that the directory is being restored.
	Fenced bool
	// attached means that the directory gets further backups.
	attached bool
	// since is when the series could have had its first backup. A nil schedule means never.
	since          time.Time
	backups, drill cron.Schedule
	annotated      bool
}

// Current reports whether the series gets further backups.
func (e *Entry) Current() bool { return e.IsState() || e.Volume != nil || e.attached }

// Load returns the catalog, or nil if backups are not configured.
func Load(s *store.Snapshot) (*Catalog, error) {
	config, revision, err := record.Read[Config](s, ConfigKey)
	if err != nil || revision == 0 {
		return nil, err
	}
	recovery, _, err := record.Read[*Recovery](s, RecoveryKey)
	if err != nil {
		return nil, err
	}
	c := &Catalog{Config: config, Settings: settings.Read(s).Backup, Recovery: recovery}
	if err := c.loadSeries(s); err != nil {
		return nil, err
	}
	err = c.attachVolumes(s)
	c.attachDirectories(s)
	slices.SortFunc(c.Data(), func(a, b *Entry) int { return strings.Compare(a.Name, b.Name) })
	return c, err
}

// loadSeries adds an entry for the state, and for each stored series of the location.
func (c *Catalog) loadSeries(s *store.Snapshot) error {
	state := &Entry{Series: Series{Name: job.StateRepository}, since: c.Since}
	state.backups, _ = claims.ParseSchedule(c.Settings.Schedule)
	state.drill, _ = claims.ParseSchedule(c.Settings.DrillSchedule)
	c.Entries = []*Entry{state}
	for r := range s.Scan(Resource, c.ID, api.Key{}) {
		series, err := record.Decode[Series](r)
		if err != nil {
			return err
		}
		if r.Name == job.StateRepository {
			state.Series = series
		} else {
			c.Entries = append(c.Entries, &Entry{Series: series, Stored: true})
		}
	}
	return nil
}

// openSeries returns the series that are not closed, by VolumeUID.
func (c *Catalog) openSeries() map[types.UID]*Entry {
	open := map[types.UID]*Entry{}
	for _, e := range c.Data() {
		if !e.Closed {
			open[e.VolumeUID] = e
		}
	}
	return open
}

// attachVolumes connects each volume that is backed up with its open series, or with a new series.
func (c *Catalog) attachVolumes(s *store.Snapshot) error {
	open := c.openSeries()
	volumes, err := store.List[*corev1.PersistentVolume](s, "persistentvolumes", "")
	for _, v := range volumes {
		claim := claimOf(s, v)
		if claim == nil {
			continue
		}
		e := open[v.UID]
		if e == nil {
			e = &Entry{Series: Series{Name: c.unusedName(claim.Namespace, claim.Name, v.UID), VolumeUID: v.UID}}
			c.Entries = append(c.Entries, e)
		}
		c.attach(e, v, claim)
		if namespace := s.Lookup(api.Key{Resource: "namespaces", Name: claim.Namespace}); namespace != nil {
			e.NamespaceUID = namespace.GetUID()
		}
		e.overrideSchedule(AnnotatedSchedule(s, claim))
	}
	return err
}

// claimOf returns the claim of a local volume, or nil if the volume is not backed up.
func claimOf(s *store.Snapshot, v *corev1.PersistentVolume) *corev1.PersistentVolumeClaim {
	claim := claims.ClaimOf(v, func(namespace, name string) *corev1.PersistentVolumeClaim {
		key := api.Key{Resource: "persistentvolumeclaims", Namespace: namespace, Name: name}
		claim, _ := s.Lookup(key).(*corev1.PersistentVolumeClaim)
		return claim
	})
	if claim == nil || claims.LocalNode(v) == "" || claims.ForPod(claim) {
		return nil
	}
	return claim
}

// unusedName returns the name for the next series of a volume. It never fills the gap of a forgotten series: the name determines
// the password, which a former node knows.
func (c *Catalog) unusedName(namespace, label string, uid types.UID) string {
	prefix := fmt.Sprintf("%s_%.100s_%s_", namespace, label, uid)
	last := 0
	for _, e := range c.Data() {
		if number, ofVolume := strings.CutPrefix(e.Name, prefix); ofVolume && e.Stored {
			n, _ := strconv.Atoi(number) // this function has written it
			last = max(last, n)
		}
	}
	return prefix + strconv.Itoa(last+1)
}

// attach makes e the current series of a volume, with the cluster's schedules.
func (c *Catalog) attach(e *Entry, v *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) {
	e.Volume = v
	e.Node = claims.Home(v)
	e.Created = v.CreationTimestamp.Time
	e.Chosen = e.Chosen || claims.Admitted(v) // the volume shows only its last transfer
	e.Claim = template(claim, v)
	c.schedule(e)
}

// schedule gives a current series the cluster's schedules.
func (c *Catalog) schedule(e *Entry) {
	e.backups = c.State().backups
	e.drill = c.State().drill
	e.since = wallclock.Later(e.Created, c.Since)
}

// template returns what is needed to create a claim again, with the capacity of its volume.
func template(claim *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) *corev1.PersistentVolumeClaim {
	t := claims.LimitedTemplate(claim)
	t.UID = claim.UID
	t.Spec.Resources.Requests = v.Spec.Capacity
	if claims.Replicated(v) {
		metav1.SetMetaDataAnnotation(&t.ObjectMeta, claims.WasReplicated, "true")
	}
	return t
}

// AnnotatedSchedule returns the schedule in the annotation of a claim or else of its namespace, or "".
func AnnotatedSchedule(s *store.Snapshot, claim *corev1.PersistentVolumeClaim) string {
	if text := claim.Annotations[claims.BackupSchedule]; text != "" {
		return text
	}
	if namespace := s.Lookup(api.Key{Resource: "namespaces", Name: claim.Namespace}); namespace != nil {
		return namespace.GetAnnotations()[claims.BackupSchedule]
	}
	return ""
}

// overrideSchedule replaces the schedule of backups, unless text is empty or invalid.
func (e *Entry) overrideSchedule(text string) {
	schedule, ok := claims.ParseSchedule(text)
	if !ok {
		return
	}
	e.backups = schedule
	e.annotated = true
	if schedule == nil {
		e.drill = nil
	}
}

// State returns the entry of the cluster's state.
func (c *Catalog) State() *Entry { return c.Entries[0] }

// Claims returns the entries of the present and former claims, ordered by name.
func (c *Catalog) Claims() []*Entry {
	return filter.Slice(c.Data(), func(e *Entry) bool { return e.Claim != nil })
}

// Directories is Claims for directories.
func (c *Catalog) Directories() []*Entry {
	return filter.Slice(c.Data(), func(e *Entry) bool { return e.Directory != nil })
}

// Data returns the entries of the claims and the directories, ordered by name.
func (c *Catalog) Data() []*Entry { return c.Entries[1:] }

// LastBackup returns when the data of a current entry last got a backup, or zero. Former series count too: those of the same volume,
// and those of the same claim if an administrator has restored its data. A claim that was only created again has other data.
func (c *Catalog) LastBackup(e *Entry) time.Time {
	last := e.Backup.Succeeded
	if !last.IsZero() {
		return last
	}
	for _, former := range c.Data() {
		restoredNamesake := e.Chosen && former.Namespace() == e.Namespace() && former.DataName() == e.DataName()
		if former.VolumeUID == e.VolumeUID || restoredNamesake {
			last = wallclock.Later(last, former.Backup.Succeeded)
		}
	}
	return last
}

// Find returns the entry with a name, or nil.
func (c *Catalog) Find(name string) *Entry {
	if i := slices.IndexFunc(c.Entries, func(e *Entry) bool { return e.Name == name }); i >= 0 {
		return c.Entries[i]
	}
	return nil
}
