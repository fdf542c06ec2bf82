package inplace

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/filetree"
	"github.com/wherry-project/wherry/internal/base/mounts"
)

// The entries of a workspace. Only incoming is ever removed with its files.
const (
	incoming  = "incoming"
	former    = "former"
	gitignore = ".gitignore"
)

// record is the state of one replacement.
type record struct {
	ID    string `json:"id"`
	Path  string `json:"path"`
	Stamp string `json:"stamp,omitempty"`
	// Mount is the mount point of the path's file system.
	Mount string `json:"mount"`
	// From is the replacement whose former directory returns. Without it, the data are in incoming.
	From string `json:"from,omitempty"`
	// Copy means that the former directory is a copy, and nothing was replaced.
	Copy bool `json:"copy,omitempty"`
	// Swapping means that the data were complete, and may have been moved to Path. Done means that they have been.
	Swapping bool `json:"swapping,omitempty"`
	Done     bool `json:"done,omitempty"`
	// Time and Former describe the former directory just before it was moved.
	Time   time.Time `json:"time,omitzero"`
	Former summary   `json:"former,omitzero"`
	// Age grows with each sweep. Changed means that somebody has written to the former directory.
	Age     time.Duration `json:"age,omitempty"`
	Changed bool          `json:"changed,omitempty"`
}

func (d *Directories) recordFile(id string) string { return beneath.Join(d.RecordDir, id+".json") }

func (d *Directories) load(id string) (*record, error) {
	text, err := os.ReadFile(d.recordFile(id))
	if err != nil {
		return nil, err
	}
	r := &record{}
	if err := json.Unmarshal(text, r); err != nil {
		return nil, fmt.Errorf("read %s: %w", d.recordFile(id), err)
	}
	return r, nil
}

// records returns the readable records, also together with an error.
func (d *Directories) records() (all []*record, err error) {
	files, err := os.ReadDir(d.RecordDir)
	err = ignoreMissing(err)
	for _, file := range files {
		id, isRecord := strings.CutSuffix(file.Name(), ".json")
		if !isRecord {
			continue
		}
		if r, failed := d.load(id); failed == nil {
			all = append(all, r)
		} else {
			err = errors.Join(err, ignoreMissing(failed))
		}
	}
	return all, err
}

func (d *Directories) save(r *record) error {
	defer d.stepped()
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(d.RecordDir, 0o700); err != nil {
		return err
	}
	return atomicfile.Write(d.recordFile(r.ID), text, 0o600)
}

// forget removes the record of a replacement whose workspace is missing, unless only its disk is not mounted.
func (d *Directories) forget(r *record) error {
	table, err := mountinfo.GetMounts(nil)
	if err != nil {
		return err
	}
	if mountOf(table, r.Path).Mountpoint != r.Mount {
		return fmt.Errorf("its disk is not mounted at %s", r.Mount)
	}
	d.unsaved.Delete(r.ID)
	return os.Remove(d.recordFile(r.ID))
}

func (d *Directories) stepped() {
	if d.afterStep != nil {
		d.afterStep()
	}
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// workspace is the hidden directory beside a path in which one replacement has the incoming and the former data.
type workspace struct{ parent, dir *os.File }

// workspaceName agrees with hostdirs.FormerPath.
func workspaceName(id string) string { return ".wherry-" + id }

// createWorkspace creates the workspace of a replacement, and the missing parents of its path.
func createWorkspace(path, id string) (workspace, error) {
	parent, err := openOrCreate(filepath.Dir(path))
	if err != nil {
		return workspace{}, err
	}
	defer parent.Close()
	if err := unix.Mkdirat(int(parent.Fd()), workspaceName(id), 0o700); err != nil {
		return workspace{}, fmt.Errorf("create a directory beside it: %w", err)
	}
	return openWorkspace(path, id)
}

func openWorkspace(path, id string) (w workspace, err error) {
	if w.parent, err = openPath(filepath.Dir(path)); err != nil {
		return w, err
	}
	if w.dir, err = openIn(w.parent, workspaceName(id)); err != nil {
		w.parent.Close()
		return w, err
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(w.dir.Fd()), &st); err != nil || int(st.Uid) != os.Geteuid() || st.Mode&0o022 != 0 {
		w.close()
		return w, cmp.Or(err, fmt.Errorf("other users than root can write to %s: give it to root, with the mode 755", workspaceName(id)))
	}
	return w, nil
}

func (w workspace) close() {
	w.parent.Close()
	w.dir.Close()
}

// publish lets the owner of the former directory read it, and keeps git from adding it.
func (w workspace) publish() error {
	flags := os.O_WRONLY | os.O_CREATE | os.O_EXCL
	if f, err := os.OpenFile(beneath.Join(mounts.PathOf(w.dir), gitignore), flags, 0o644); err == nil {
		_, _ = f.WriteString("*\n") // a full disk must not fail a complete restore
		f.Close()
	}
	return w.dir.Chmod(0o755)
}

// clear removes the incoming data, and the workspace unless it has the former directory.
func (w workspace) clear() error {
	view, err := withoutMounts(w.dir)
	if err != nil {
		return err
	}
	defer view.Close()
	if err := filetree.Remove(beneath.Join(mounts.PathOf(view), incoming)); err != nil {
		return err
	}
	switch stays, err := has(w.dir, former); {
	case err != nil:
		return err
	case stays:
		return w.publish()
	}
	if err := ignoreMissing(unix.Unlinkat(int(w.dir.Fd()), gitignore, 0)); err != nil {
		return err
	}
	return os.NewSyscallError("remove "+w.dir.Name(), unix.Unlinkat(int(w.parent.Fd()), w.dir.Name(), unix.AT_REMOVEDIR))
}
