//go:build cgo && seccomp

package libct

import (
	"fmt"
	"os"
	"strconv"

	securejoin "github.com/cyphar/filepath-securejoin"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// isDirOrFile reports whether a directory or a regular file is at path. Nothing else of an image is mounted, such as a device.
func isDirOrFile(path string) bool {
	info, err := os.Lstat(path)
	if err != nil {
		return false
	}
	return info.IsDir() || info.Mode().IsRegular()
}

// mountImages mounts the images among mounts below dir, and replaces them in mounts by bind mounts.
func mountImages(dir string, mounts []runtime.Mount, users userNS) error {
	for i, m := range mounts {
		if m.Type != runtime.MountImage {
			continue
		}
		root := beneath.Join(dir, "images", strconv.Itoa(i))
		if err := os.MkdirAll(root, 0o755); err != nil {
			return err
		}
		if len(m.Layers) > 0 {
			if err := mountOverlay(root, "", m.Layers, users); err != nil {
				return fmt.Errorf("mount the image at %s: %w", m.Target, err)
			}
		}
		source, err := securejoin.SecureJoin(root, m.SubPath) // nobody can change the image's links afterwards
		if err != nil {
			return shim.Errorf(shim.KindInvalid, "%s of the image at %s: %v", messages.SubPath(m.SubPath), m.Target, err)
		}
		if !isDirOrFile(source) {
			return shim.Errorf(shim.KindInvalid, "%s: the image at %s has no such directory or file", messages.SubPath(m.SubPath), m.Target)
		}
		mounts[i] = runtime.Mount{Source: source, Target: m.Target, ReadOnly: true, Shifted: true, Options: []string{"nodev"}}
	}
	return nil
}
