package storage

import (
	"sync"

	"github.com/wherry-project/wherry/internal/volumes/local"
)

// arrivals has the file systems that are being filled, by their volumes' handles. The zero value is ready for use.
type arrivals struct {
	mu    sync.Mutex
	trees map[string]*local.Tree
}

// watch returns a function like write, whose progress can be measured.
func (a *arrivals) watch(handle string, write func(*local.Tree) error) func(*local.Tree) error {
	return func(t *local.Tree) error {
		a.add(handle, t)
		defer a.remove(handle)
		return write(t)
	}
}

func (a *arrivals) add(handle string, t *local.Tree) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.trees == nil {
		a.trees = map[string]*local.Tree{}
	}
	a.trees[handle] = t
}

func (a *arrivals) remove(handle string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.trees, handle)
}

// measure returns the bytes that have arrived for a volume, and reports whether it is being filled.
func (a *arrivals) measure(handle string) (int64, bool, error) {
	a.mu.Lock()
	defer a.mu.Unlock() // keeps the tree open
	t := a.trees[handle]
	if t == nil {
		return 0, false, nil
	}
	used, err := t.Used()
	return used, true, err
}

// MeasureVolume implements nodeservice.VolumeData.
func (d *Data) MeasureVolume(name string) (data, arrived int64, err error) {
	if arrived, filling, err := d.arrivals.measure(name); filling {
		return 0, arrived, err
	}
	data, err = d.local.Images.Written(name)
	return data, 0, err
}
