package inplace

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/mounts"
	"github.com/wherry-project/wherry/internal/testkit"
)

// bed has the directory home/data, whose file says "old", and the directory outside, whose file says "secret".
type bed struct {
	*testing.T
	*Directories
	home, path, outside string
}

func newBed(t *testing.T) *bed {
	testkit.NeedsRoot(t)
	b := &bed{T: t, home: t.TempDir(), outside: t.TempDir()}
	b.path = b.home + "/data"
	b.Directories = &Directories{RecordDir: t.TempDir(), KeepFor: 2 * time.Hour}
	b.write(b.path, "old")
	b.write(b.outside, "secret")
	b.write(b.outside+"/"+incoming, "secret") // as if it were a workspace
	t.Cleanup(func() { b.holds(b.outside, "file=secret incoming/file=secret") })
	return b
}

func (b *bed) no(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func (b *bed) refuses(err error, want string) {
	b.Helper()
	if err == nil || !strings.Contains(err.Error(), want) {
		b.Errorf("got the error %v, want %q", err, want)
	}
}

func (b *bed) write(dir, text string) {
	b.Helper()
	b.no(os.MkdirAll(dir, 0o755))
	b.no(os.WriteFile(dir+"/file", []byte(text), 0o644))
}

// holds checks the regular files below a directory, which are given as "NAME=TEXT NAME=TEXT".
func (b *bed) holds(dir string, oneOf ...string) {
	b.Helper()
	var found []string
	b.no(fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() || e.Name() == gitignore {
			return err
		}
		text, err := os.ReadFile(dir + "/" + name)
		found = append(found, name+"="+string(text))
		return err
	}))
	if got := strings.Join(found, " "); !slices.Contains(oneOf, got) {
		b.Errorf("got the files %q, want one of %q", got, oneOf)
	}
}

// replacement returns the replacement A, which writes "new", and then calls meanwhile with its directory.
func (b *bed) replacement(meanwhile func(dir string) error) Replacement {
	return Replacement{
		ID:    "A",
		Path:  b.path,
		Stamp: "stamp",
		Check: func(State) error { return nil },
		Write: func(_ context.Context, dir *os.File) error {
			if err := os.WriteFile(mounts.PathOf(dir)+"/file", []byte("new"), 0o644); err != nil || meanwhile == nil {
				return err
			}
			return meanwhile(mounts.PathOf(dir))
		},
	}
}

// use starts a process with a working directory, and returns the function that ends it.
func (b *bed) use(dir string) (end func()) {
	cmd := exec.CommandContext(b.Context(), "sleep", "3600")
	cmd.Dir = dir
	b.no(cmd.Start())
	end = sync.OnceFunc(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // it was killed
	})
	b.Cleanup(end)
	return end
}

const (
	untouched = "data/file=old"
	replaced  = ".wherry-A/former/file=old data/file=new"
	undone    = ".wherry-B/former/file=new data/file=old"
)

// killedAt runs a replacement that dies after some steps, and reports whether it has died.
func (b *bed) killedAt(step int, r Replacement) (died bool) {
	b.afterStep = func() {
		step--
		if step == 0 {
			died = true
			runtime.Goexit()
		}
	}
	var running sync.WaitGroup
	running.Go(func() {
		if err := b.Replace(b.Context(), r); err != nil {
			b.Error(err)
		}
	})
	running.Wait()
	b.afterStep = nil
	return died
}

func TestKilledAtEveryStep(t *testing.T) {
	for _, sweeps := range []bool{false, true} {
		for step, died := 1, true; died; step++ {
			b := newBed(t)
			first := b.replacement(nil)
			undo := Replacement{ID: "B", From: "A", Path: b.path, Stamp: "stamp", Check: first.Check}
			states := []string{untouched, replaced, undone}
			died = false
			for i, r := range []Replacement{first, undo} {
				killed := b.killedAt(step, r)
				died = died || killed
				if sweeps {
					b.no(b.Sweep(t.Context(), 0))
					b.holds(b.home, states[i], states[i+1])
				}
				b.no(b.Replace(t.Context(), r))
				b.holds(b.home, states[i+1])
				if list := b.List(); len(list) != 1 || list[0].ID != r.ID || !list[0].Expires {
					t.Errorf("step %d: got the former directories %+v, want that of %s", step, list, r.ID)
				}
			}
		}
	}
}

func TestFailureChangesNothing(t *testing.T) {
	for _, tt := range []struct {
		name, says string
		arrange    func(*bed, *Replacement)
	}{
		{"a damaged backup", "damaged", func(b *bed, r *Replacement) {
			*r = b.replacement(func(string) error { return errors.New("damaged") })
		}},
		{"no stamp", "has files already", func(_ *bed, r *Replacement) { r.Stamp = "" }},
		{"no former directory", "open the data", func(_ *bed, r *Replacement) { r.From = "X" }},
		{"a process", `("sleep") has files`, func(b *bed, _ *Replacement) { b.use(b.path) }},
		{"Wherry's own", "Wherry's own", func(b *bed, _ *Replacement) { b.Reserved = []string{b.path + "/volumes"} }},
		{"a file", "not a directory", func(_ *bed, r *Replacement) { r.Path += "/file" }},
		{"a link on the way", "symbolic link", func(b *bed, r *Replacement) {
			b.no(os.Symlink(b.outside, b.path+"/link"))
			r.Path += "/link/below"
		}},
		{"a cancellation during the download", "cancelled", func(b *bed, r *Replacement) {
			var verdict error
			*r = b.replacement(func(string) error {
				verdict = errors.New("cancelled")
				return nil
			})
			r.Check = func(State) error { return verdict }
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := newBed(t)
			r := b.replacement(nil)
			tt.arrange(b, &r)
			b.refuses(b.Replace(t.Context(), r), tt.says)
			b.holds(b.home, untouched)
			b.holds(b.RecordDir, "")
			if entries, err := os.ReadDir(b.home); err != nil || len(entries) != 1 {
				t.Errorf("the parent has %v, %v; want only the directory", entries, err)
			}
		})
	}
}

// The clean-up of the bed checks that the directory outside is unchanged.
func TestLinksLeadNowhere(t *testing.T) {
	for _, name := range []string{"/data", "/.wherry-A", "/.wherry-A/incoming", "/.wherry-A/former"} {
		for step := range 7 {
			b := newBed(t)
			b.afterStep = func() {
				step--
				if step == -1 {
					b.no(ignoreMissing(os.Rename(b.home+name, b.home+"/aside")))
					b.no(ignoreMissing(os.Symlink(b.outside, b.home+name)))
				}
			}
			t.Log(name, b.Replace(t.Context(), b.replacement(nil)), b.Sweep(t.Context(), b.KeepFor))
		}
	}
}

func TestForeignDataHaveNoPrivileges(t *testing.T) {
	netRaw := append([]byte{1, 0, 0, 2, 0, 0x20}, make([]byte, 14)...)
	for _, foreign := range []bool{false, true} {
		b := newBed(t)
		r := b.replacement(func(dir string) error {
			return errors.Join(unix.Chmod(dir+"/file", 0o6755), unix.Setxattr(dir+"/file", "security.capability", netRaw, 0),
				unix.Mknod(dir+"/null", unix.S_IFCHR|0o666, int(unix.Mkdev(1, 3))))
		})
		r.Foreign = foreign
		b.no(b.Replace(t.Context(), r))
		var st unix.Stat_t
		b.no(unix.Stat(b.path+"/file", &st))
		_, noCapability := unix.Getxattr(b.path+"/file", "security.capability", nil)
		_, noDevice := os.Lstat(b.path + "/null")
		if dropped := st.Mode&0o6000 == 0; dropped != foreign {
			t.Errorf("foreign %v: got the mode %o", foreign, st.Mode)
		}
		if dropped := noCapability != nil; dropped != foreign {
			t.Errorf("foreign %v: reading the capability: %v", foreign, noCapability)
		}
		if dropped := noDevice != nil; dropped != foreign {
			t.Errorf("foreign %v: looking for the device: %v", foreign, noDevice)
		}
	}
}

func TestMissingParentsGetTheOwnerOfTheirParent(t *testing.T) {
	b := newBed(t)
	b.no(os.Chown(b.home, 1000, 1000))
	r := b.replacement(nil)
	r.Path = b.home + "/apps/wiki/data"
	r.Stamp = ""
	b.no(b.Replace(t.Context(), r))
	b.holds(b.home+"/apps", "wiki/data/file=new")
	var st unix.Stat_t
	if err := unix.Stat(b.home+"/apps/wiki", &st); err != nil || st.Uid != 1000 {
		t.Errorf("got the owner %d, %v; want 1000", st.Uid, err)
	}
}

func TestExpiry(t *testing.T) {
	const formerDir = "/.wherry-A/former"
	aged := func(t *testing.T) *bed {
		b := newBed(t)
		b.no(os.Symlink(b.outside, b.path+"/link"))
		b.no(b.Replace(t.Context(), b.replacement(nil)))
		b.no(b.Sweep(t.Context(), time.Hour))
		b.holds(b.home, replaced)
		return b
	}
	t.Run("a former directory goes when nobody uses it", func(t *testing.T) {
		b := aged(t)
		end := b.use(b.home + formerDir)
		b.refuses(b.Sweep(t.Context(), time.Hour), "stays")
		b.holds(b.home, replaced)
		end()
		b.no(b.Sweep(t.Context(), time.Hour))
		b.holds(b.home, "data/file=new")
		b.holds(b.RecordDir, "")
	})
	t.Run("later writes stay for good", func(t *testing.T) {
		b := aged(t)
		b.write(b.home+formerDir, "later")
		b.no(errors.Join(b.Sweep(t.Context(), time.Hour), b.Sweep(t.Context(), 1000*time.Hour)))
		b.holds(b.home+formerDir, "file=later")
		if list := b.List(); len(list) != 1 || list[0].Expires {
			t.Errorf("got %+v, want a former directory that does not expire", list)
		}
	})
}

func TestIsLost(t *testing.T) {
	b := newBed(t)
	b.no(b.NoteSaved("shop", b.path))
	if b.IsLost("shop", b.path) {
		t.Error("a directory that exists counts as lost")
	}
	b.no(os.RemoveAll(b.path))
	if !b.IsLost("shop", b.path) {
		t.Error("a missing directory with a backup does not count as lost")
	}
	if b.IsLost("other", b.path) {
		t.Error("the directory counts as lost for another namespace")
	}
	if b.IsLost("shop", b.path+"2") {
		t.Error("a directory without a backup counts as lost")
	}
}
