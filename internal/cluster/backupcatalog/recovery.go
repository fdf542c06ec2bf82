package backupcatalog

import (
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// Recovery is the remaining work after the cluster was restored from its repository.
type Recovery struct {
	// Nodes are the nodes in the backup.
	Nodes []string `json:"nodes"`
	// Awaited are the Nodes that have not connected since: a blank machine may join under such a name.
	Awaited []string `json:"awaited"`
	// BackedUp names the volumes in the backup.
	BackedUp []string `json:"saved"`
	// Volumes names the volumes whose data may be lost.
	Volumes []string `json:"volumes"`
	// Directories has the directories for which no restore has been stored yet.
	Directories []LostDirectory `json:"directories,omitempty"`
	// At is the time that the user asked for, or zero.
	At time.Time `json:"at,omitzero"`
}

// LostDirectory is a directory whose data may have been lost with the former cluster.
type LostDirectory struct {
	Series    string `json:"series"`
	Namespace string `json:"namespace"`
	// Directory is the fence. It names its node only if each of several nodes has its own directory. Otherwise the pods may go to any node.
	hostdirs.Directory
}

// Fences returns the directories on which no pod of a namespace may start yet.
func (r Recovery) Fences(namespace string) (fences []hostdirs.Directory) {
	for _, lost := range r.Directories {
		if lost.Namespace == namespace {
			fences = append(fences, lost.Directory)
		}
	}
	return fences
}

// Remaining returns the number of nodes, volumes and directories that the recovery is waiting for.
func (r Recovery) Remaining() int { return len(r.Awaited) + len(r.Volumes) + len(r.Directories) }

// Recovering reports whether the data of a series may have been lost with the former cluster.
func (c *Catalog) Recovering(e *Entry) bool {
	if c.Recovery != nil && e.Directory != nil {
		return slices.ContainsFunc(c.Recovery.Directories, func(lost LostDirectory) bool { return lost.Series == e.Name })
	}
	return c.Recovery != nil && e.Volume != nil && slices.Contains(c.Recovery.Volumes, e.Volume.Name)
}

// Awaited reports whether a restored cluster is still waiting for a node.
func Awaited(s *store.Snapshot, node string) bool {
	r, _, err := record.Read[Recovery](s, RecoveryKey)
	return err == nil && slices.Contains(r.Awaited, node)
}

// Restored returns the command that makes a restored state use a location, and recover the data of its
// volumes. from is the backup that has the state, which the state itself cannot list.
func Restored(
	s *store.Snapshot, from Generation, at time.Time, locate func(former restic.Location) restic.Location,
) (store.Command, error) {
	config, _, err := record.Read[Config](s, ConfigKey)
	if err != nil {
		return store.Command{}, err
	}
	config.Location = locate(config.Location)
	putConfig, err := record.Put(ConfigKey, config, store.Cond{})
	if err != nil {
		return store.Command{}, err
	}
	nodes := namesOf(s, "nodes")
	volumes := namesOf(s, "persistentvolumes")
	recovery := Recovery{Nodes: nodes, Awaited: nodes, BackedUp: volumes, Volumes: volumes, At: at}
	if recovery.Directories, err = lostDirectories(s); err != nil {
		return store.Command{}, err
	}
	fences, err := recovery.fenceNamespaces(s)
	if err != nil {
		return store.Command{}, err
	}
	putRecovery, err := record.Put(RecoveryKey, recovery, store.Cond{})
	if err != nil {
		return store.Command{}, err
	}
	series, err := restoredSeries(s, config.Key(job.StateRepository), from)
	if err != nil {
		return store.Command{}, err
	}
	return store.Command{Changes: append(slices.Concat(series, fences), putConfig, putRecovery)}, nil
}

// lostDirectories returns the directories that a state backs up, and the directories that an earlier recovery has not restored yet.
func lostDirectories(s *store.Snapshot) (all []LostDirectory, err error) {
	c, err := Load(s)
	if c == nil || err != nil {
		return nil, err
	}
	if c.Recovery != nil {
		all = c.Recovery.Directories
	}
	current := filter.Slice(c.Directories(), (*Entry).Current)
	for _, e := range current {
		lost := LostDirectory{Series: e.Name, Namespace: e.Namespace(), Directory: hostdirs.Directory{Path: e.Directory.Path}}
		onOtherNode := func(other *Entry) bool {
			return other != e && other.Namespace() == lost.Namespace && other.Directory.Path == lost.Path
		}
		if slices.ContainsFunc(current, onOtherNode) {
			lost.Node = e.Node
		}
		if !slices.Contains(all, lost) {
			all = append(all, lost)
		}
	}
	return all, nil
}

// fenceNamespaces returns the changes that put the fences in place before any node gets a pod.
func (r Recovery) fenceNamespaces(s *store.Snapshot) (changes []store.Change, err error) {
	kind, _ := s.Codec().Kinds().ByKey("namespaces")
	for _, name := range namesOf(s, "namespaces") {
		fenced := hostdirs.WithFences(namespaceOf(s, name), r.Fences(name))
		if fenced == nil {
			continue
		}
		stored, err := kind.Record(fenced)
		if err != nil {
			return nil, err
		}
		changes = append(changes, store.Change{Op: store.Put, Key: stored.Key, Record: stored})
	}
	return changes, nil
}

// restoredSeries returns the changes that allow for what the former cluster has done to the repositories after it saved its state.
func restoredSeries(s *store.Snapshot, state api.Key, from Generation) ([]store.Change, error) {
	var changes []store.Change
	if _, stored := s.Get(state); !stored { // this was the first backup
		put, err := record.Put(state, Series{Name: job.StateRepository, Locked: true, Generations: []Generation{from}}, store.Cond{})
		if err != nil {
			return nil, err
		}
		changes = append(changes, put)
	}
	for r := range s.Scan(Resource, "", api.Key{}) {
		series, err := record.Decode[Series](r)
		if err != nil {
			return nil, err
		}
		// The former leader may have died while it removed backups. Its lock would stop all backups for half an hour.
		series.Locked = series.KeyID != "" || r.Name == job.StateRepository
		// The former cluster may have forgotten the series, and then have made new backups under the same name.
		if series.Forget.Pending() {
			series.Forget.Done = series.Forget.Requested
		}
		if r.Key == state { // otherwise the last point would get the objects of the next backup, from after the disaster
			series.Add(from)
		}
		put, err := record.Put(r.Key, series, store.Cond{})
		if err != nil {
			return nil, err
		}
		changes = append(changes, put)
	}
	return changes, nil
}

func namesOf(s *store.Snapshot, resource string) []string {
	var names []string
	for r := range s.Scan(resource, "", api.Key{}) {
		names = append(names, r.Name)
	}
	return names
}
