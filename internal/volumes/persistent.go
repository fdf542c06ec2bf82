package volumes

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// onePod is the access mode of volumes that only one pod may use at a time.
const onePod = "ReadWriteOncePod"

// callTimeout is the deadline of one call to a driver.
const callTimeout = 2 * time.Minute

// record is the Store's state for a persistent volume that is staged on the node. Records are
// stored in RunDir, so a reboot removes them together with the mounts that they describe. Open
// rebuilds those of CSI drivers.
type record struct {
	Volume Persistent
	// Dir is the staging directory; Staged means that Stage has succeeded.
	Dir    string
	Staged bool
	// Refused means that every call of Stage so far has failed with ErrNotStaged, so the driver has nothing to undo.
	Refused bool `json:",omitempty"`
	// Lingers means that the volume has lost its last pod, but the driver has failed to unstage it.
	Lingers bool `json:",omitempty"`
	// Uses has the pods that use the volume, by PodID.
	Uses map[string]use
}

// describes reports whether the record is that of v, and not of another volume with its name.
func (r *record) describes(v Persistent) bool {
	return r.Volume.Driver == v.Driver && r.Volume.Handle == v.Handle
}

// use is one pod's use of a volume. Done means that Publish has succeeded. Target is empty for a leftoverID.
type use struct {
	Target string
	Done   bool
}

// StageError is the error of a driver that could not prepare a volume for the node.
type StageError struct{ Err error }

func (e *StageError) Error() string { return e.Err.Error() }
func (e *StageError) Unwrap() error { return e.Err }

// BlockError is the error of a driver that could not provide a volume as a block device.
type BlockError struct{ Err error }

func (e *BlockError) Error() string { return e.Err.Error() }
func (e *BlockError) Unwrap() error { return e.Err }

// publish makes a persistent volume available to a pod, and returns its path. The record is written
// before each driver call, so that unpublish can undo the call even if noded is killed during it.
func (s *Store) publish(ctx context.Context, v Persistent, nameInPod string, u User) (string, error) {
	if err := errors.Join(beneath.Check(v.Name), beneath.Check(driverDir(v))); err != nil {
		return "", fmt.Errorf("persistent volume %q of driver %q: %w", v.Name, v.Driver, err)
	}
	unlock, err := s.locks.lock(ctx, v.Name)
	if err != nil {
		return "", err
	}
	defer unlock()
	r, err := s.records.read(v.Name)
	if err != nil {
		return "", err
	}
	if r != nil {
		delete(r.Uses, leftoverID(v.Name))
	}
	untouched := r != nil && r.Refused // by the driver
	switch {
	case r != nil && r.describes(v):
		if !r.Staged { // a rebuilt record has only a part of the volume
			r.Volume = v
		}
	case r == nil, len(r.Uses) == 0 && !r.Lingers:
		r = &record{Volume: v, Uses: map[string]use{}}
		untouched = true
	default:
		return "", fmt.Errorf("this node still uses another volume with the name %q", v.Name)
	}
	d, err := s.driver(v.Driver)
	if err != nil {
		return "", err
	}
	mine := r.Uses[u.PodID]
	if mine.Done && !refreshes(d, v) {
		return mine.Target, nil
	}
	unlockTwins, err := s.locks.lockTwins(ctx, d, v)
	if err != nil {
		return "", err
	}
	defer unlockTwins()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if mine.Target == "" {
		if err := check(ctx, d, v); err != nil {
			return "", err
		}
		if repairer, ok := d.(Repairer); ok && len(r.Uses) > 0 && repairer.NeedsRepair(r.Dir) {
			// Pods that overlap would keep the volume staged for ever.
			return "", &StageError{fmt.Errorf("%w: stop its other pods", ErrNeedsRepair)}
		}
		mine.Target = s.layout.target(v, u.PodID, nameInPod)
		if err := s.addUse(r, d, u.PodID, mine.Target); err != nil {
			return "", err
		}
		s.layout.removeFormerTarget(v, u.PodID)
	}
	u.Shared = len(r.Uses) > 1
	if u.Shared && v.Access == onePod {
		return "", errors.New("volume uses the ReadWriteOncePod access mode and is already in use by another pod")
	}
	if !r.Staged {
		if err := s.stage(ctx, d, r, v, u, untouched); err != nil {
			return "", err
		}
	}
	if err := beneath.MkdirAll(s.opts.Mounts, filepath.Dir(mine.Target), 0o750); err != nil {
		return "", err
	}
	if err := d.Publish(ctx, v, r.Dir, mine.Target, u); err != nil {
		return "", err
	}
	if v.Block {
		_, unlockGuard, err := s.guards.lock(ctx, mine.Target)
		if err != nil {
			return "", err
		}
		defer unlockGuard()
		if err := s.guards.admit(mine.Target); err != nil {
			return "", err
		}
	}
	mine.Done = true
	r.Uses[u.PodID] = mine
	return mine.Target, s.records.write(r)
}

// stage stages a volume, and records the result. untouched means that no earlier call of the driver can have had an effect.
func (s *Store) stage(ctx context.Context, d Driver, r *record, v Persistent, u User, untouched bool) error {
	if err := beneath.MkdirAll(s.opts.Mounts, r.Dir, 0o750); err != nil {
		return err
	}
	if r.Refused { // noded may be killed during the call
		r.Refused = false
		if err := s.records.write(r); err != nil {
			return err
		}
	}
	err := d.Stage(ctx, v, r.Dir, u)
	r.Staged = err == nil
	r.Lingers = false
	r.Refused = untouched && errors.Is(err, ErrNotStaged)
	if err != nil {
		err = &StageError{err}
	}
	return errors.Join(err, s.records.write(r))
}

// addUse records a new user of a volume, and gives a new record its staging directory. No two volumes get the same path.
func (s *Store) addUse(r *record, d Driver, podID, target string) error {
	s.paths.Lock()
	defer s.paths.Unlock()
	all, err := s.records.list()
	if err != nil {
		return err
	}
	if slices.ContainsFunc(all.readable, func(other *record) bool { return other.Uses[podID].Target == target }) {
		return errors.New("an inline volume of the pod has the name of one of its PersistentVolumes: rename the inline volume")
	}
	if r.Dir == "" {
		_, describes := d.(Describer)
		if r.Dir, err = s.layout.stageDir(r.Volume, describes, all.readable); err != nil {
			return err
		}
	}
	r.Uses[podID] = use{Target: target}
	return s.records.write(r)
}

// refreshes reports whether a driver wants Publish to be called again for a volume that is published.
func refreshes(d Driver, v Persistent) bool {
	r, ok := d.(Refresher)
	return ok && r.Refreshes(v.Driver)
}

// check returns why a driver cannot provide a volume now, or nil.
func check(ctx context.Context, d Driver, v Persistent) error {
	c, ok := d.(Checker)
	if !ok {
		return nil
	}
	err := c.Check(ctx, v)
	if err != nil && !v.Inline { // as in the kubelet's Events
		return &StageError{err}
	}
	return err
}

// unpublishAll ends a pod's use of its persistent volumes. Volumes that only this pod used are
// unstaged. An error for one volume does not stop the release of the remaining volumes.
func (s *Store) unpublishAll(ctx context.Context, podID string, list []*record) error {
	var err error
	for _, r := range list {
		if _, ok := r.Uses[podID]; ok {
			if unpublishErr := s.unpublish(ctx, r.Volume.Name, podID); unpublishErr != nil {
				err = errors.Join(err, fmt.Errorf("unmount volume %q: %w", r.Volume.Name, unpublishErr))
			}
		}
	}
	return err
}

func (s *Store) unpublish(ctx context.Context, name, podID string) error {
	unlock, err := s.locks.lock(ctx, name)
	if err != nil {
		return err
	}
	defer unlock()
	r, err := s.records.read(name)
	if err != nil || r == nil {
		return err
	}
	mine, ok := r.Uses[podID]
	if !ok {
		return nil
	}
	d, err := s.driver(r.Volume.Driver)
	if err != nil {
		return err
	}
	unlockTwins, err := s.locks.lockTwins(ctx, d, r.Volume)
	if err != nil {
		return err
	}
	defer unlockTwins()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	// The pod stays in the record until every step has succeeded, so that a retry finds it.
	r.Uses[podID] = use{Target: mine.Target}
	r.Staged = r.Staged && len(r.Uses) > 1
	if err := s.records.write(r); err != nil {
		return err
	}
	if mine.Target != "" && !r.Refused {
		if err := s.guards.release(ctx, r, mine.Target); err != nil {
			return err
		}
		if err := d.Unpublish(ctx, r.Volume, mine.Target); err != nil {
			return err
		}
	}
	if len(r.Uses) == 1 {
		err = s.unstage(ctx, d, r)
	}
	handOver := errors.Is(err, ErrStillStaged) && podID != leftoverID(name)
	if err != nil && !handOver {
		return err
	}
	if handOver { // the pod has nothing left here, and need not wait for the driver
		r.Uses[leftoverID(name)] = use{}
		r.Lingers = true
		defer s.leftovers.Send()
	}
	delete(r.Uses, podID)
	return s.records.write(r)
}

// unstage undoes the staging of a volume that has lost its last user, unless a twin still needs the staging directory.
func (s *Store) unstage(ctx context.Context, d Driver, r *record) error {
	all, err := s.records.list()
	if err != nil {
		return err
	}
	if slices.ContainsFunc(all.readable, func(other *record) bool {
		return other.Dir == r.Dir && other.Volume.Name != r.Volume.Name && !other.Refused
	}) {
		return nil
	}
	if _, describes := d.(Describer); describes && !r.Volume.Inline && all.unreadable != nil { // which may be that of a twin
		return fmt.Errorf("%w; %w", all.unreadable, ErrStillStaged)
	}
	if r.Refused && ignoreNotExist(os.Remove(r.Dir)) == nil { // fails if the driver has mounted the volume all the same
		err = ignoreNotExist(os.Remove(beneath.Join(filepath.Dir(r.Dir), DescriptionFile)))
	} else {
		err = d.Unstage(ctx, r.Volume, r.Dir)
	}
	if err != nil {
		return err
	}
	// Remove, unlike RemoveAll, cannot delete the volume's data.
	if err := os.Remove(r.Dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	_ = os.Remove(filepath.Dir(r.Dir)) // fails if the driver has left files beside its mount point
	return nil
}

// Leftovers receives a value after a volume has stayed staged without a pod. List then returns an ID for Remove.
func (s *Store) Leftovers() <-chan struct{} { return s.leftovers }

// Expand grows a persistent volume that is in use to size, in bytes, and returns its new size. It
// returns 0 if no pod of this node uses the volume.
func (s *Store) Expand(ctx context.Context, v Persistent) (int64, error) {
	unlock, err := s.locks.lock(ctx, v.Name)
	if err != nil {
		return 0, err
	}
	defer unlock()
	r, err := s.records.read(v.Name)
	if err != nil || r == nil || !r.Staged {
		return 0, err
	}
	d, err := s.driver(v.Driver)
	if err != nil {
		return 0, err
	}
	for _, id := range slices.Sorted(maps.Keys(r.Uses)) {
		if r.Uses[id].Done {
			ctx, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			return d.Expand(ctx, v, r.Dir, r.Uses[id].Target)
		}
	}
	return 0, nil
}

func (s *Store) driver(name string) (Driver, error) {
	if s.opts.Driver == nil {
		return nil, fmt.Errorf("this node has no volume driver %q", name)
	}
	return s.opts.Driver(name)
}
