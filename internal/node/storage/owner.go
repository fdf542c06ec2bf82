package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// guard decides whether the node's data may be touched on behalf of a volume: whose they are, and whether pods use them.
type guard struct {
	node     string
	mounts   Volumes
	local    *local.Driver
	assigned *assigned
}

// hold waits until no pod is mounting or unmounting a volume, and keeps pods from doing so until Release, which may
// be called again.
func (g *guard) hold(ctx context.Context, name string) (*volumes.Held, error) {
	h, err := g.mounts.Hold(ctx, name)
	if errors.Is(err, context.DeadlineExceeded) {
		return nil, apierr.Conflict("persistentvolumes", name, err)
	}
	if err != nil {
		return nil, err
	}
	h.Release = sync.OnceFunc(h.Release)
	return h, nil
}

// used returns the error for a volume that pods use.
func (g *guard) used(name string, uids []string) error {
	for _, p := range list[*corev1.Pod](g.assigned) {
		if slices.Contains(uids, string(p.UID)) {
			return apierr.Conflict("persistentvolumes", name,
				fmt.Errorf("pod %s uses it on node %s", p.Name, g.node))
		}
	}
	return apierr.Conflict("persistentvolumes", name,
		fmt.Errorf("a deleted pod still uses it on node %s", g.node))
}

// boundTo reports whether a volume is bound to the claim with a UID.
func boundTo(v *corev1.PersistentVolume, claim types.UID) bool {
	return claim != "" && v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID == claim
}

// foreignVolume returns the error for a request whose claim only names a volume.
func foreignVolume(name string) error {
	return apierr.Forbidden("persistentvolumes", name, claims.ErrForeignVolume)
}

var errForeignData = errors.New("the node has data of another namespace under this name, which stay as they are: " +
	"delete the claim, or hand the data over with `wherry restore pvc/CLAIM --to VOLUME@NODE`")

// CheckOwner returns an error if the data that the node stores under the name of a volume are not that
// volume's, or if their description cannot be read. Nothing may read, replace or describe such data on behalf of
// the volume.
func (s *Storage) CheckOwner(v *corev1.PersistentVolume) error { return s.guard.checkOwner(v) }

// checkOwner implements Storage.CheckOwner.
func (g *guard) checkOwner(v *corev1.PersistentVolume) error {
	if claims.Handle(v) == "" {
		return nil
	}
	stored, err := g.description(claims.Handle(v))
	if err == nil && !claims.Owns(v, stored) {
		return apierr.Forbidden("persistentvolumes", v.Name, errForeignData)
	}
	return err
}

// description returns the description of the data with a name. It is empty if there is none.
func (g *guard) description(handle string) (*corev1.PersistentVolume, error) {
	about, err := g.local.Images.About(handle)
	if err != nil {
		return nil, apierr.Unavailable("find the owner of the data of volume %s: %w", handle, err)
	}
	return Described(local.Stored{Handle: handle, About: about}), nil
}

// replacedDescription returns the description for data that new data of a volume push into the trash.
func (g *guard) replacedDescription(v *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
	stored, err := g.description(v.Name)
	switch {
	case err != nil:
		return nil, err
	case !claims.Owns(v, stored):
		return claims.Description(stored), nil
	default:
		return claims.Renamed(g.described(v), claims.ReplacedSuffix), nil
	}
}

// orphans returns the data that belong to no volume of this node: retained data, and data that the cluster
// has forgotten.
func (g *guard) orphans() ([]local.Stored, error) {
	live, err := g.local.Images.List()
	return slices.DeleteFunc(live, func(v local.Stored) bool { return g.assigned.home(v.Handle) }), err
}
