// Package beneath builds paths that stay beneath a directory, whatever names they are built from. The code of a node uses
// it for every path with a variable part; archtest checks that.
package beneath

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// MaxName is the length of the longest file name, in bytes.
const MaxName = 255

func isElement(name string) bool {
	return name != "" && name != "." && name != ".." && len(name) <= MaxName && !strings.ContainsAny(name, "/\x00")
}

// Check returns an error unless a user's name can name a file. Names that start with a dot are reserved for the node's
// own files.
func Check(name string) error {
	if !isElement(name) || name[0] == '.' {
		return fmt.Errorf("%q is not a file name", name)
	}
	return nil
}

// Join returns the path that is exactly one level below dir for each name. A string that is not a file name is replaced
// by its hash. So a missing Check cannot make a path lead elsewhere, and clean-up works for every name.
func Join(dir string, names ...string) string {
	for _, name := range names {
		if !isElement(name) {
			name = fmt.Sprintf("%%%x", sha256.Sum256([]byte(name)))
		}
		dir = filepath.Join(dir, name)
	}
	return dir
}

// Path returns the path rel as seen by a program whose root directory is dir: ".." never leads above dir. Path does not
// resolve symbolic links, so a directory in which pods can create links must be opened as an os.Root instead.
func Path(dir, rel string) string { return filepath.Join(dir, filepath.Clean("/"+rel)) }

// MkdirAll creates the directory path, with its parents below root. It fails if path, or a symbolic link in it, leads
// out of root.
func MkdirAll(root, path string, perm os.FileMode) error {
	rel, err := filepath.Rel(root, path)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(root, perm); err != nil {
		return err
	}
	r, err := os.OpenRoot(root)
	if err != nil {
		return err
	}
	defer r.Close()
	return r.MkdirAll(rel, perm)
}

// Within reports whether name is dir or lies below it. Both are clean, absolute paths of a node.
func Within(name, dir string) bool {
	isBelow := dir != "" && strings.HasPrefix(name, strings.TrimSuffix(dir, "/")+"/")
	return name == dir || isBelow
}

// Overlap reports whether one of two such paths is within the other.
func Overlap(a, b string) bool { return Within(a, b) || Within(b, a) }
