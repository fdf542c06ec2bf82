package fstab

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/wherry-project/wherry/internal/base/messages"
)

func TestCheck(t *testing.T) {
	root, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	inRoot := strings.NewReplacer("ROOT", root).Replace
	file := func(text string) *fstest.MapFile { return &fstest.MapFile{Data: []byte(inRoot(text))} }
	link := func(to string) *fstest.MapFile {
		return &fstest.MapFile{Data: []byte(inRoot(to)), Mode: fs.ModeSymlink}
	}
	err = os.CopyFS(root, fstest.MapFS{
		"etc/fstab": file(`/dev/a / ext4
			proc /proc proc
			proc ROOT/to-proc proc
			#/dev/b /former ext4
			/dev/c /swap swap
			/dev/d ROOT/usb/ ext4 nofail
			/dev/e ROOT/usb/inner ext4
			/dev/f /my\040disk ext4 noauto
			/dev/g ROOT/alias/disk ext4`),
		`etc/systemd/system/nas-my\x2dfiles.mount`:               file("[Mount]"),
		"etc/systemd/system/masked.mount":                        link("/dev/null"),
		"etc/systemd/system/local-fs.target.wants/enabled.mount": link("ROOT/usr/lib/systemd/system/enabled.mount"),
		"usr/lib/systemd/system/enabled.mount":                   file("[Mount]"),
		"usr/lib/systemd/system/unused.mount":                    file("[Mount]"),
		`run/systemd/generator/my\x20disk.mount`:                 file("[Mount]"),
		"run/systemd/generator/-.mount":                          file("[Mount]"),
		"usb/covered":                                            link("/proc"),
		"app/absolute":                                           link("ROOT/usb/photos"),
		"app/relative":                                           link("../app/absolute"),
		"alias":                                                  link("real"),
		"to-proc":                                                link("/proc"),
		"loop":                                                   link("loop"),
	})
	if err != nil {
		t.Fatal(err)
	}
	usb := messages.MissingDisk{MountPoint: root + "/usb"}
	for _, tt := range []struct {
		name, path string
		want       error
	}{
		{"the mount point", "ROOT/usb", usb},
		{"below it", "ROOT//usb/a/b", usb},
		{"the outer disk comes first", "ROOT/usb/inner/a", usb},
		{"links to a missing directory", "ROOT/app/relative/2024", usb},
		{"a link that the disk will cover", "ROOT/usb/covered", usb},
		{"a link in the mount point", "ROOT/real/disk/a", messages.MissingDisk{MountPoint: root + "/real/disk"}},
		{"a space, and a unit from fstab", "/my disk/a", messages.MissingDisk{MountPoint: "/my disk"}},
		{"a unit", "/nas/my-files/a", messages.MissingDisk{MountPoint: "/nas/my-files", ByUnit: true}},
		{"an enabled unit", "/enabled", messages.MissingDisk{MountPoint: "/enabled", ByUnit: true}},
		{"above the mount point", "ROOT", nil},
		{"a longer name", "ROOT/usb2", nil},
		{"mounted", "/proc/sys", nil},
		{"mounted through a link", "ROOT/to-proc/sys", nil},
		{"a comment", "/former", nil},
		{"swap", "/swap", nil},
		{"a masked unit", "/masked", nil},
		{"an unused unit", "/unused", nil},
		{"a loop", "ROOT/loop", nil},
	} {
		if got := check(root, inRoot(tt.path)); !errors.Is(got, tt.want) {
			t.Errorf("%s: %s: got %v, want %v", tt.name, tt.path, got, tt.want)
		}
	}
}
