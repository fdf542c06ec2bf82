package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

const mib = 1 << 20

type bed struct {
	*testing.T
	*Watch
}

// newBed puts each directory on a file system of 50 MiB and 1600 inodes. The reserve has 1 MiB and 32 inodes.
func newBed(t *testing.T) bed {
	testkit.NeedsRoot(t)
	b := bed{T: t}
	var dirs [3]string
	for i := range dirs {
		dirs[i] = t.TempDir()
		b.no(unix.Mount("tmpfs", dirs[i], "tmpfs", 0, "size=50m,nr_inodes=1600"))
		t.Cleanup(func() { b.no(unix.Unmount(dirs[i], unix.MNT_DETACH)) })
		b.no(os.Mkdir(filepath.Join(dirs[i], "a"), 0o700))
		b.no(os.WriteFile(filepath.Join(dirs[i], "a", "fill"), nil, 0o600))
	}
	b.Watch = New(Config{DataDir: dirs[0], LogDir: dirs[1], VolumeDir: dirs[2], Log: slog.New(slog.DiscardHandler)})
	b.is("", true)
	return b
}

func (b bed) no(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func (b bed) free(dir string) space {
	b.Helper()
	free, _, err := measure(dir)
	b.no(err)
	return free
}

// leave fills the file system of dir except for so many bytes.
func (b bed) leave(dir string, bytes uint64) {
	b.Helper()
	file := filepath.Join(dir, "a", "fill")
	b.no(os.Remove(file))
	b.no(allocate(file, int64(b.free(dir).bytes-bytes)))
}

func (b bed) is(reason string, reserve bool) Problem {
	b.Helper()
	p := b.Check()
	if has := hasReserve(filepath.Join(b.cfg.DataDir, ReserveDir)); p.Reason != reason || has != reserve {
		b.Errorf("problem %+v, reserve %v; want %q, %v", p, has, reason, reserve)
	}
	return p
}

func TestFullDisk(t *testing.T) {
	b := newBed(t)
	dir := b.cfg.DataDir
	b.leave(dir, mib/2)
	b.is("", true)
	b.leave(dir, 0)
	if p := b.is(Full, false); !strings.Contains(p.Message, dir) || b.free(dir).bytes != mib {
		t.Errorf("%d bytes were released: %s", b.free(dir).bytes, p.Message)
	}
	b.leave(dir, 2*mib)
	b.is(Full, false)
	b.Watch = New(b.cfg) // a restart
	b.is(Full, false)
	b.leave(dir, 4*mib)
	b.is("", true)
	b.leave(dir, mib/2)
	b.is("", true)

	b.leave(b.cfg.VolumeDir, 0)
	b.is("", true)
	b.leave(b.cfg.LogDir, 0)
	b.is(Full, true)
	b.leave(b.cfg.LogDir, 2*mib)
	b.is(Full, true)
	b.leave(b.cfg.LogDir, 4*mib)
	b.is("", true)
}

func TestNoInodes(t *testing.T) {
	b := newBed(t)
	dir := b.cfg.DataDir
	for i := range b.free(dir).inodes {
		b.no(os.WriteFile(fmt.Sprint(dir, "/a/", i), nil, 0o600))
	}
	b.is(NoInodes, false)
	if b.free(dir).inodes < 32 {
		t.Errorf("%d inodes were released", b.free(dir).inodes)
	}
	b.is(NoInodes, false)
	b.no(os.RemoveAll(dir + "/a"))
	b.is("", true)
}

func TestReadOnly(t *testing.T) {
	b := newBed(t)
	for _, dir := range []string{b.cfg.DataDir, b.cfg.LogDir, b.cfg.VolumeDir} {
		b.no(unix.Mount("", dir, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_RDONLY, ""))
		if p := b.is(ReadOnly, true); !strings.Contains(p.Message, dir+" accepts no writes: read-only file system") {
			t.Errorf("the message is %q, want it to say that %s is read-only", p.Message, dir)
		}
		b.no(unix.Mount("", dir, "", unix.MS_REMOUNT|unix.MS_BIND, ""))
		b.is("", true)
	}
}

func TestFailedWrites(t *testing.T) {
	b := newBed(t)
	faketime.Test(t, func(t *testing.T) {
		b := bed{t, b.Watch}
		failure := fmt.Errorf("write checkpoint: %w", &fs.PathError{Op: "sync", Path: "temporary", Err: unix.EIO})
		if b.Wrote(nil) || !b.Wrote(failure) || b.Wrote(errors.Join(failure)) || !b.Wrote(nil) {
			t.Error("Wrote does not report exactly the changes")
		}
		time.Sleep(failureHold - time.Second)
		if p := b.is(WriteFailed, true); !strings.Contains(p.Message, "failed: input/output error; see `dmesg`") {
			t.Error(p.Message)
		}
		time.Sleep(time.Second)
		b.is("", true)
		b.Wrote(unix.EDQUOT)
		b.is(Full, false)
		b.Wrote(nil)
		b.is("", true)
	})
}
