package volumes

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/beneath"
)

// recordDir stores the records, in Options.RunDir. A caller that changes a record holds the lock of its volume.
type recordDir struct{ dir string }

func (d *recordDir) path(name string) string { return beneath.Join(d.dir, name) }

// read returns the record of a volume; nil if it is not in use. Pods may be using a volume whose record is unreadable, so
// every operation on that volume fails.
func (d *recordDir) read(name string) (*record, error) {
	b, err := os.ReadFile(d.path(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil // documented
	} else if err != nil {
		return nil, fmt.Errorf("read the record of a volume: %w", err)
	}
	r := &record{}
	err = json.Unmarshal(b, r)
	plausible := r.Volume.Name == name && len(r.Uses) > 0 // write stores no other record
	if err == nil && !plausible {
		err = errors.New("it names another volume, or no pod")
	}
	if err != nil {
		return nil, fmt.Errorf("the record %s is damaged (%w): reboot the node", d.path(name), err)
	}
	return r, nil
}

// isUnreadable reports whether a volume has a record that cannot be read.
func (d *recordDir) isUnreadable(name string) bool {
	if beneath.Check(name) != nil {
		return false
	}
	_, err := d.read(name)
	return err != nil
}

// write saves a record, or removes it once the volume has no users.
func (d *recordDir) write(r *record) error {
	at := d.path(r.Volume.Name)
	if len(r.Uses) == 0 {
		if err := os.Remove(at); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	b, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return atomicfile.Options{NoSync: true, TempDir: d.dir}.Write(at, b, 0o600)
}

// recordList has the records of the volumes that are in use on the node.
type recordList struct {
	readable []*record
	// unreadable joins the errors of the other records. They must not stop the pods of other volumes.
	unreadable error
}

func (d *recordDir) list() (recordList, error) {
	var list recordList
	entries, err := os.ReadDir(d.dir)
	if err != nil {
		return list, fmt.Errorf("list persistent volumes: %w", err)
	}
	for _, e := range entries {
		if e.Name()[0] == '.' {
			continue
		}
		r, err := d.read(e.Name())
		list.unreadable = errors.Join(list.unreadable, err)
		if r != nil {
			list.readable = append(list.readable, r)
		}
	}
	return list, nil
}

// InUse returns the persistent volumes that pods of this node use, or are about to. With an error, the list is incomplete.
func (s *Store) InUse() ([]Persistent, error) {
	list, err := s.records.list()
	var out []Persistent
	for _, r := range list.readable {
		out = append(out, r.Volume)
	}
	return out, errors.Join(err, list.unreadable)
}
