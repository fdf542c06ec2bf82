package beneath

import (
	"path/filepath"

	securejoin "github.com/cyphar/filepath-securejoin"
)

// Resolve returns the place to which a clean, absolute path leads now, by the text of its symbolic links. The path need not exist.
// Names that this process cannot examine stay as they are, so the caller must open the result without following links.
func Resolve(path string) string {
	if resolved, err := securejoin.SecureJoin("/", path); err == nil {
		return resolved
	}
	if parent := filepath.Dir(path); parent != path {
		return filepath.Join(Resolve(parent), filepath.Base(path))
	}
	return path
}
