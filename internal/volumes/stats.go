package volumes

import (
	"context"
	"errors"
	"fmt"
)

// Stats measures a pod's persistent volumes and returns the results by Persistent.Name. A volume that
// cannot be measured is omitted, and reported in the error.
func (s *Store) Stats(ctx context.Context, podID string) (map[string]Stats, error) {
	list, err := s.records.list()
	if err != nil {
		return nil, err
	}
	out := map[string]Stats{}
	for _, r := range list.readable {
		mine, ok := r.Uses[podID]
		if !ok || !mine.Done {
			continue
		}
		d, driverErr := s.driver(r.Volume.Driver)
		if driverErr == nil {
			out[r.Volume.Name], driverErr = d.Stats(ctx, r.Volume, mine.Target)
		}
		if driverErr != nil {
			delete(out, r.Volume.Name)
			err = errors.Join(err, fmt.Errorf("measure volume %q: %w", r.Volume.Name, driverErr))
		}
	}
	return out, err
}

// Usage measures one persistent volume. It returns nil if no pod has the volume mounted.
func (s *Store) Usage(ctx context.Context, name string) (*Stats, error) {
	r, err := s.records.read(name)
	if err != nil || r == nil {
		return nil, err
	}
	d, err := s.driver(r.Volume.Driver)
	if err != nil {
		return nil, err
	}
	for id, mine := range r.Uses {
		if !mine.Done {
			continue
		}
		st, statsErr := d.Stats(ctx, r.Volume, mine.Target)
		// If the pod has ended meanwhile, the result may be that of the node's disk.
		if after, err := s.records.read(name); err != nil || after == nil || !after.Uses[id].Done {
			return nil, err
		}
		return &st, statsErr
	}
	return nil, nil
}
