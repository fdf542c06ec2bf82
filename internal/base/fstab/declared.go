package fstab

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/wherry-project/wherry/internal/base/messages"
)

// unitFiles matches the mount units of the administrator and of generators, such as ZFS's. A distribution's unit counts only if the
// administrator has enabled it, because units such as tmp.mount are installed without being used.
const unitFiles = "etc/systemd/system/*.mount etc/systemd/system/*.wants/*.mount etc/systemd/system/*.requires/*.mount " +
	"usr/local/lib/systemd/system/*.mount run/systemd/system/*.mount run/systemd/generator/*.mount"

// declared returns the machine's mount points, except the root directory. The entries of fstab come first.
func declared(root string) ([]messages.MissingDisk, error) {
	text, err := os.ReadFile(filepath.Join(root, "etc/fstab"))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("find out which disks this machine has: %w", err)
	}
	var disks []messages.MissingDisk
	for line := range strings.Lines(string(text)) {
		fields := strings.Fields(line) // device, mount point, type, …
		if len(fields) >= 2 && !strings.HasPrefix(fields[0], "#") && !slices.Contains(fields[2:], "swap") {
			disks = append(disks, messages.MissingDisk{MountPoint: filepath.Clean(unescape(fields[1]))})
		}
	}
	for pattern := range strings.FieldsSeq(unitFiles) {
		files, err := filepath.Glob(filepath.Join(root, pattern))
		if err != nil {
			return nil, err
		}
		for _, file := range files {
			if info, err := os.Stat(file); err != nil || info.Size() == 0 { // removed, or masked
				continue
			}
			name := strings.TrimSuffix(filepath.Base(file), ".mount") // systemd requires it to be the escaped mount point
			point := filepath.Join("/", unescape(strings.ReplaceAll(name, "-", "/")))
			disks = append(disks, messages.MissingDisk{MountPoint: point, ByUnit: true})
		}
	}
	return slices.DeleteFunc(disks, func(d messages.MissingDisk) bool { return d.MountPoint == "/" || !filepath.IsAbs(d.MountPoint) }), nil
}

// unescape decodes fstab's \040 and systemd's \x20.
func unescape(text string) string {
	if plain, err := strconv.Unquote(`"` + text + `"`); err == nil {
		return plain
	}
	return text
}
