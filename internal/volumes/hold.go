package volumes

import (
	"context"
	"maps"
	"slices"
	"time"
)

// holdTimeout limits how long Hold waits for other operations on the volume.
const holdTimeout = 10 * time.Second

// Held is a locked persistent volume: no pod can mount or unmount it until Release is called.
type Held struct {
	// Pods lists the PodIDs of the volume's users. Dir is the staging directory, if the volume has users.
	Pods    []string
	Dir     string
	Release func()
}

// Hold locks a persistent volume, so that its set of users cannot change.
func (s *Store) Hold(ctx context.Context, name string) (*Held, error) {
	ctx, cancel := context.WithTimeout(ctx, holdTimeout)
	defer cancel()
	unlock, err := s.locks.lock(ctx, name)
	if err != nil {
		return nil, err
	}
	r, err := s.records.read(name)
	if err != nil {
		unlock()
		return nil, err
	}
	h := &Held{Release: unlock}
	if r != nil {
		h.Pods = slices.Sorted(maps.Keys(r.Uses))
		h.Dir = r.Dir
	}
	return h, nil
}
