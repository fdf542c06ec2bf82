package volumes

import (
	"context"
	"maps"
	"slices"
)

// Users returns the PodIDs of the pods that have mounted a persistent volume, or have begun to. It does not wait for an operation
// on the volume, which may hang.
func (s *Store) Users(name string) ([]string, error) {
	r, err := s.records.read(name)
	if err != nil || r == nil {
		return nil, err
	}
	return slices.Sorted(maps.Keys(r.Uses)), nil
}

// Withdraw unmounts a persistent volume from a pod that stays on the node. No container of the pod may run. The pod keeps its
// other volumes, and the next Apply mounts the volume again.
func (s *Store) Withdraw(ctx context.Context, name, podID string) error {
	return s.unpublish(ctx, name, podID)
}
