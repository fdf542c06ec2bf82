package local

import (
	"path/filepath"
	"slices"
	"time"
)

// tinyData is the most space that protected data may take in the node's margin, in bytes.
const tinyData = 16 << 20

// Protected is a volume in the trash that no other volume may purge.
type Protected struct {
	Stored
	// Held is the space that volumes cannot have because of these data, in bytes. It is 0 for tiny data, as long as they fit
	// into half of Options.MarginPercent: these neither go nor keep a volume from being created.
	Held int64
}

// Protected returns the protected volumes in the trash, the oldest first.
func (t *Trash) Protected(now time.Time) ([]Protected, error) {
	if err := t.directory.ready(); err != nil {
		return nil, err
	}
	defer t.space.lock()()
	return t.space.protectedLocked(now)
}

// protectedLocked implements Trash.Protected. It does not rely on Trash.Sweep having noticed a jump of the clock.
func (s *Space) protectedLocked(now time.Time) (protected []Protected, err error) {
	if s.o.ProtectFor == 0 || s.o.TrashSize == 0 {
		return nil, nil
	}
	trash, err := s.files.list(trashDir)
	if err != nil || len(trash) == 0 {
		return nil, err
	}
	step, _, err := s.files.clockStep(now)
	if err != nil {
		return nil, err
	}
	disk, err := s.measure()
	if err != nil {
		return nil, err
	}
	marginLeft := disk.margin / 2
	for _, v := range trash {
		// Data without a description have no age, and may have been deleted a moment ago.
		recent := v.At.IsZero() || now.Sub(shifted(v.At, step, now)) < s.o.ProtectFor
		if !recent || s.isWorthless(v) {
			continue
		}
		if v.Size >= v.Capacity { // the image may still have been attached when it was deleted
			if v.Size, err = s.trimmedSize(v); err != nil {
				return nil, err
			}
		}
		p := Protected{Stored: v, Held: v.Size}
		if v.Size <= min(tinyData, marginLeft) {
			marginLeft -= v.Size
			p.Held = 0
		}
		protected = append(protected, p)
	}
	return protected, nil
}

// isWorthless reports whether nobody would miss a volume in the trash.
func (s *Space) isWorthless(v Stored) bool {
	if v.Incomplete || hasNoFiles(s.trashImage(v)) {
		return true
	}
	return s.o.Disposable != nil && s.o.Disposable(v.About)
}

func (s *Space) trashImage(v Stored) string {
	return filepath.Join(s.files.dir(trashDir, v.Handle), imageFile)
}

// trimmedSize trims a volume in the trash if that is possible, and returns the bytes that it takes then.
func (s *Space) trimmedSize(v Stored) (int64, error) {
	if trim(s.trashImage(v)) != nil {
		return v.Size, nil
	}
	return reserved(s.trashImage(v))
}

// heldBy returns the space that protected volumes keep from other volumes, and the space that they take in the margin.
func heldBy(protected []Protected) (held, inMargin int64) {
	for _, p := range protected {
		held += p.Held
		inMargin += p.Size - p.Held
	}
	return held, inMargin
}

// without returns the volumes in the trash that are not protected.
func without(trash []Stored, protected []Protected) []Stored {
	keep := map[string]bool{}
	for _, p := range protected {
		keep[p.Handle] = true
	}
	return slices.DeleteFunc(trash, func(v Stored) bool { return keep[v.Handle] })
}
