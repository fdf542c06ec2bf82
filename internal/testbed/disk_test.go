package testbed

import (
	"errors"
	"strings"
	"testing"
)

func TestInvalidDisk(t *testing.T) {
	for _, c := range []struct {
		name       string
		size       int64
		fileSystem string
		want       string
	}{
		{"unknown type", 1 << 30, "btrfs", "use ext4 or xfs"},
		{"type without a size", 0, "ext4", "--disk 512Mi"},
		{"small XFS", 299 << 20, "xfs", "at least 300 MiB"},
		{"small ext4", 1 << 20, "", "at least 16 MiB"},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := Up(t.Context(), Options{Dir: t.TempDir(), HostsOnly: true, Disk: c.size, FileSystem: c.fileSystem})
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("Up with %d bytes of %q: %v, want an error with %q", c.size, c.fileSystem, err, c.want)
			}
		})
	}
}

func TestXFSDisk(t *testing.T) {
	bed := newBedWithDisk(t, 0, 1, minXFSDisk, xfs)
	must(t, bed, "n1", "sh", "-c", "echo kept >/var/lib/wherry/x")
	if err := errors.Join(bed.PowerOff(t.Context(), "n1"), bed.PowerOn(t.Context(), "n1")); err != nil {
		t.Fatal(err)
	}
	got := must(t, bed, "n1", "sh", "-ec", "cd /var/lib/wherry; stat -f -c %T .; cp --reflink=always x clone; cat clone")
	if want := "xfs\nkept"; got != want {
		t.Errorf("after a power cut, the file system and a file's clone are %q, want %q", got, want)
	}
}
