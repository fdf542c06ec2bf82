package storage

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const (
	// volumeLag is how much later than a request the node may learn of the volume's version that it is about.
	volumeLag = 20 * time.Second
	// volumePoll is how often the node looks for that version meanwhile.
	volumePoll = 50 * time.Millisecond
)

// awaitVolume returns a volume once the node has seen a wanted version, or nil after volumeLag.
func (s *Storage) awaitVolume(
	ctx context.Context, name string, wanted func(*corev1.PersistentVolume) bool,
) *corev1.PersistentVolume {
	ctx, cancel := context.WithTimeout(ctx, volumeLag)
	defer cancel()
	for {
		if v, ok := get[*corev1.PersistentVolume](s, "", name); ok && wanted(v) {
			return v
		}
		if !wake.Sleep(ctx, volumePoll) {
			return nil
		}
	}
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
	"delete the claim, or hand the data over with `wherry volume adopt`")

// CheckOwner returns an error if the data that the node stores under the name of a volume are not that
// volume's, or if their description cannot be read. Nothing may read, replace or describe such data on behalf of
// the volume.
func (s *Storage) CheckOwner(v *corev1.PersistentVolume) error {
	if claims.Handle(v) == "" {
		return nil
	}
	stored, err := s.description(claims.Handle(v))
	if err == nil && !claims.Owns(v, stored) {
		return apierr.Forbidden("persistentvolumes", v.Name, errForeignData)
	}
	return err
}

// description returns the description of the data with a name. It is empty if there is none.
func (s *Storage) description(handle string) (*corev1.PersistentVolume, error) {
	about, err := s.cfg.Local.About(handle)
	if err != nil {
		return nil, apierr.Unavailable("find the owner of the data of volume %s: %w", handle, err)
	}
	return Described(local.Stored{Handle: handle, About: about}), nil
}

// replacedDescription returns the description for data that new data of a volume push into the trash.
func (s *Storage) replacedDescription(v *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
	stored, err := s.description(v.Name)
	switch {
	case err != nil:
		return nil, err
	case !claims.Owns(v, stored):
		return claims.Description(stored), nil
	default:
		return claims.Renamed(claims.Description(v), claims.ReplacedSuffix), nil
	}
}
