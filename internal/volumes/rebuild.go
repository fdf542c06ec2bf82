package volumes

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// DescriptionFile is the name of the file with a Description. It is beside the volume's mount point.
const DescriptionFile = "vol_data.json"

// Description says which volume of a CSI driver belongs at a mount point, in the kubelet's format. Unlike a record, it
// survives a reboot. A block device has one only beside its staging directory.
type Description struct {
	// Attachment is set only by a kubelet.
	Attachment string `json:"attachmentID,omitempty"`
	Driver     string `json:"driverName"`
	Node       string `json:"nodeName,omitempty"`
	Name       string `json:"specVolID,omitempty"`
	Handle     string `json:"volumeHandle"`
	// Mode is Persistent, or ModeInline.
	Mode string `json:"volumeLifecycleMode,omitempty"`
}

// ModeInline is the Mode of an inline volume.
const ModeInline = "Ephemeral"

// readDescription returns the description in a directory, or nil. It removes a file that a power cut has left incomplete.
func readDescription(dir string) (*Description, error) {
	path := filepath.Join(dir, DescriptionFile)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	d := &Description{}
	if json.Unmarshal(b, d) != nil {
		_ = unix.Unlink(path) // a file that stays is reported when its directory is removed
		return nil, nil       //nolint:nilerr // an incomplete file describes no volume
	}
	return d, nil
}

// leftoverID returns the ID of a pod that does not exist, and that stands in as the user of a staged volume without pods.
// List returns that ID, so the volume is unstaged like those of any deleted pod.
func leftoverID(volume string) string { return "staged-" + hash(volume)[:32] }

// rebuilder restores the records that a reboot has removed. Drivers keep state of their own, so they have to be told
// about the end of a volume even if its mounts are gone.
type rebuilder struct {
	dir    *recordDir
	layout *kubeletLayout
	// records has all records by name, and changed those that have to be written.
	records map[string]*record
	changed map[*record]bool
}

// rebuild adds the volumes that have a Description to the records, as neither staged nor published. It calls no driver. It
// returns an error for each volume that it has left out.
func (s *Store) rebuild() []error {
	found, err := s.records.list()
	if err = errors.Join(err, found.unreadable); err != nil {
		return []error{err} // a volume that is in use could be taken for a leftover
	}
	list := found.readable
	b := rebuilder{dir: s.records, layout: s.layout, records: map[string]*record{}, changed: map[*record]bool{}}
	for _, r := range list {
		b.records[r.Volume.Name] = r
	}
	// The pods come first: if two volumes have had one name, the volume that a pod waits for gets the record.
	failed := b.each("pods/*/volumes/"+csiPlugin+"/*", b.addPublished)
	failed = append(failed, b.each(stagingRoot+"/*/*", b.addStaged)...)
	failed = append(failed, b.each("pods/*/volumeDevices/"+csiPlugin+"/*", b.addDevice)...)
	for r := range b.changed {
		list = append(list, r)
	}
	for r := range b.changed {
		if err := b.save(r, list); err != nil {
			failed = append(failed, fmt.Errorf("volume %q: %w", r.Volume.Name, err))
		}
	}
	return failed
}

// each visits all paths that match a pattern below Options.Mounts, and returns the errors. It does not touch the matches,
// which may be mounts of a server that does not answer.
func (b rebuilder) each(pattern string, visit func(path string, elements []string) error) []error {
	matches, err := fs.Glob(os.DirFS(b.layout.root), pattern)
	if err != nil {
		return []error{err}
	}
	var failed []error
	for _, match := range matches {
		if err := visit(beneath.Path(b.layout.root, match), strings.Split(match, "/")); err != nil {
			failed = append(failed, err)
		}
	}
	return failed
}

// recordOf returns the record of the volume that is described in dir. The record may be new.
func (b rebuilder) recordOf(dir string, d *Description) (*record, error) {
	v := Persistent{Name: d.Name, Driver: d.Driver, Handle: d.Handle, Inline: d.Mode == ModeInline}
	if beneath.Check(v.Name) != nil || beneath.Check(v.Driver) != nil || v.Handle == "" {
		return nil, fmt.Errorf("%s in %s names no volume", DescriptionFile, dir)
	}
	r := b.records[v.Name]
	if r == nil {
		r = &record{Volume: v, Uses: map[string]use{}}
		b.records[v.Name] = r
		b.changed[r] = true
	}
	if !r.describes(v) {
		return nil, fmt.Errorf("%s in %s: another volume has the name %q", DescriptionFile, dir, v.Name)
	}
	return r, nil
}

func (b rebuilder) addUse(r *record, podID, target string) {
	if _, known := r.Uses[podID]; !known {
		r.Uses[podID] = use{Target: target}
		b.changed[r] = true
	}
}

func (b rebuilder) addPublished(dir string, elements []string) error {
	d, err := readDescription(dir)
	if d == nil || d.Attachment != "" {
		return err
	}
	r, err := b.recordOf(dir, d)
	if err != nil {
		return err
	}
	b.addUse(r, elements[1], filepath.Join(dir, csiMount))
	return nil
}

func (b rebuilder) addStaged(dir string, _ []string) error {
	d, err := readDescription(dir)
	if d == nil {
		return err
	}
	if d.Name == "" {
		d.Name = filepath.Base(dir)
		if d.Name == hash(d.Handle) { // a kubelet's
			return nil
		}
	}
	r, err := b.recordOf(dir, d)
	if err != nil {
		return err
	}
	if r.Dir == "" {
		r.Dir = filepath.Join(dir, stagingMount)
	}
	return nil
}

func (b rebuilder) addDevice(target string, elements []string) error {
	if r := b.records[filepath.Base(target)]; b.changed[r] {
		r.Volume.Block = true
		b.addUse(r, elements[1], target)
	}
	return nil
}

// save completes and writes a changed record. all are the records of the node.
func (b rebuilder) save(r *record, all []*record) error {
	if len(r.Uses) == 0 {
		sharesHandle := func(other *record) bool { return len(other.Uses) > 0 && other.describes(r.Volume) }
		if slices.ContainsFunc(all, sharesHandle) {
			return nil // unstaging could take the storage from the pods of the other volume
		}
		r.Uses[leftoverID(r.Volume.Name)] = use{}
	}
	if r.Dir == "" { // its driver does not stage
		dir, err := b.layout.stageDir(r.Volume, true, all)
		if err != nil {
			return err
		}
		r.Dir = dir
	}
	return b.dir.write(r)
}
