package restserver

import (
	"crypto/sha256"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// kinds are the directories of a repository.
var kinds = []string{"data", "index", "keys", "locks", "snapshots"}

// target is a parsed path: /REPOSITORY/, /REPOSITORY/config, /REPOSITORY/KIND/ or /REPOSITORY/KIND/ID.
type target struct{ repository, kind, id string }

func parseTarget(path string) (t target, ok bool) {
	name, rest, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	kind, id, _ := strings.Cut(rest, "/")
	t = target{repository: name, kind: kind, id: id}
	switch {
	case !isRepositoryName(name):
		return t, false
	case rest == "" || rest == "config":
		return t, true
	case !slices.Contains(kinds, kind):
		return t, false
	default: // the directory of a kind, or a file that restic could have named
		return t, id == "" || isID(id)
	}
}

func (t target) isFile() bool { return t.id != "" || t.kind == "config" }

// isRepositoryName reports whether Wherry could have chosen a name. Other programs have files named config
// too, which must not be served.
func isRepositoryName(name string) bool {
	ofState := name == "cluster"
	ofVolume := strings.Count(name, "_") == 3
	return beneath.Check(name) == nil && (ofState || ofVolume)
}

func isID(name string) bool {
	return len(name) == 2*sha256.Size && strings.Trim(name, "0123456789abcdef") == ""
}
