package project

import (
	"path/filepath"
	"slices"

	"github.com/compose-spec/compose-go/v2/format"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/paths"
	"github.com/compose-spec/compose-go/v2/tree"
	"github.com/compose-spec/compose-go/v2/types"
)

// writtenSources has the sources of mounts as the files write them, before the loader makes them absolute.
type writtenSources map[string]bool

func (w writtenSources) attach(o *loader.Options) {
	for _, entry := range []tree.Path{"services.*.volumes.[]", "services.*.pre_start.[].volumes.[]"} {
		o.Interpolate.TypeCastMapping[entry] = func(short string) (any, error) {
			if v, err := format.ParseVolume(short); err == nil && v.Type == types.VolumeTypeBind { // the loader reports the error
				w[filepath.Clean(v.Source)] = true
			}
			return short, nil
		}
		o.Interpolate.TypeCastMapping[entry.Next("source")] = func(source string) (any, error) {
			w[filepath.Clean(source)] = true
			return source, nil
		}
	}
}

// isRelative reports whether a file names a source relative to its directory, which is among dirs, or to the user's home.
func (w writtenSources) isRelative(source string, dirs []string) bool {
	if !w[source] {
		return true
	}
	for written := range w {
		if !filepath.IsAbs(written) && slices.Contains(joinEach(dirs, paths.ExpandUser(written)), source) {
			return true
		}
	}
	return false
}
