package backupworker

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/backup/sandbox"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// first returns the repository and the device of the first volume.
func (b *bed) first() (restic.Repository, string) {
	v := b.job.Volumes[0]
	tree, err := b.MountVolume(b.Context(), v.Object)
	no(b.T, err)
	b.Cleanup(func() { tree.Close() })
	return restic.Repository{Location: b.job.Location, Name: v.Repository, Password: v.Password}, tree.Device()
}

func TestNoMountFollowsLinks(t *testing.T) {
	b := newBed(t, "a")
	no(t, os.Symlink("/etc", b.files[0]+"/link"))
	if _, err := os.Stat(b.files[0] + "/link/passwd"); !errors.Is(err, unix.ELOOP) {
		t.Errorf("noded's own mount: got %v, want ELOOP", err)
	}
	_, device := b.first()
	for _, writable := range []bool{false, true} {
		var out strings.Builder
		no(t, sandbox.Run(t.Context(), sandbox.Command{
			Program:  "bash",
			Args:     []string{"-c", "cat /data/link/passwd; readlink /data/link"},
			Volume:   sandbox.Volume{Device: device},
			Writable: writable,
			Stdout:   &out,
		}))
		if out.String() != "/etc\n" {
			t.Errorf("a sandbox with Writable %v: got %q, want only the link's target", writable, out.String())
		}
	}
}

// TestDirectoriesSwappedWithLinks swaps directories with links to the sandbox's /etc during a first pass.
func TestDirectoriesSwappedWithLinks(t *testing.T) {
	b := newBed(t, "a")
	repository, device := b.first()
	t.Run("claim", func(t *testing.T) { backUpDuringSwaps(t, repository, b.files[0], sandbox.Volume{Device: device}) })
	t.Run("directory of the host", func(t *testing.T) {
		dir, err := os.Open(t.TempDir())
		no(t, err)
		defer dir.Close()
		backUpDuringSwaps(t, repository, dir.Name(), sandbox.Volume{Directory: dir})
	})
}

// backUpDuringSwaps backs up a volume whose files are at root.
func backUpDuringSwaps(t *testing.T, repository restic.Repository, root string, volume sandbox.Volume) {
	const directories = 100
	for i := range directories {
		no(t, os.Mkdir(fmt.Sprint(root, "/dir", i), 0o700))
		no(t, os.WriteFile(fmt.Sprint(root, "/dir", i, "/passwd"), []byte("the pod's"), 0o600))
		no(t, os.Symlink("/etc", fmt.Sprint(root, "/link", i)))
	}
	// Each directory begins with a large file, so that some time passes until restic opens the other.
	large := bytes.Repeat([]byte("x"), 128<<10)
	no(t, os.WriteFile(root+"/large", large, 0o600))
	for i := range directories {
		no(t, os.Link(root+"/large", fmt.Sprint(root, "/dir", i, "/large")))
	}
	ctx, cancel := context.WithCancel(t.Context())
	var swapping sync.WaitGroup
	swapping.Go(func() {
		for wake.Sleep(ctx, time.Millisecond) {
			for i := range directories {
				dir := fmt.Sprint(root, "/dir", i)
				link := fmt.Sprint(root, "/link", i)
				if err := unix.Renameat2(unix.AT_FDCWD, dir, unix.AT_FDCWD, link, unix.RENAME_EXCHANGE); err != nil {
					t.Error(err)
				}
			}
		}
	})
	summary, err := repository.Backup(t.Context(), restic.Source{Volume: volume, Tag: job.FirstPass})
	cancel()
	swapping.Wait()
	if !errors.Is(err, restic.ErrIncomplete) {
		no(t, err)
	}
	no(t, repository.Dump(t.Context(), summary.ID, sandbox.Data, func(archive io.Reader) error {
		archived, err := io.ReadAll(archive)
		if bytes.Contains(archived, []byte("root:x:")) {
			t.Error("the snapshot has the sandbox's /etc/passwd")
		}
		return err
	}))
}

func TestLinksAreRestoredAsLinks(t *testing.T) {
	b := newBed(t, "a")
	no(t, os.Mkdir(b.files[0]+"/dir", 0o700))
	links := []struct{ name, to string }{{"absolute", "/etc"}, {"relative", "dir"}, {"dir/dangling", "../nowhere"}}
	for _, l := range links {
		no(t, os.Symlink(l.to, b.files[0]+"/"+l.name))
	}
	b.run(job.Backup)
	b.run(job.Restore)
	for _, l := range links {
		if to, err := os.Readlink(b.files[0] + "/" + l.name); to != l.to {
			t.Errorf("%s: got %q, %v; want a link to %s", l.name, to, err, l.to)
		}
	}
}

func TestRestoreWritesOnlyTheVolume(t *testing.T) {
	b := newBed(t, "a")
	repository, device := b.first()
	// restic would fail to put that file in the place of the sandbox's directory.
	outside := restic.Source{Stream: strings.NewReader("text"), File: "usr", Tag: job.Consistent}
	summary, err := repository.Backup(t.Context(), outside)
	no(t, err)
	no(t, repository.Restore(t.Context(), summary.ID, sandbox.Volume{Device: device}))
}
