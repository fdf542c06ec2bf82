package translate

import (
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
)

// The projects.SourceAnnotation of a claim that was filled from a bind mount has one of these prefixes before Choice.Path.
const (
	directorySource = "directory:"
	fileSource      = "file:"
)

// ChoiceOf returns the choice for which a claim was created, and reports whether the claim is that of a bind mount.
func ChoiceOf(claim *corev1.PersistentVolumeClaim) (Choice, bool) {
	if key, ok := strings.CutPrefix(claim.Annotations[projects.SourceAnnotation], fileSource); ok {
		return Choice{FileInClaim, key}, true
	}
	key, ok := strings.CutPrefix(claim.Annotations[projects.SourceAnnotation], directorySource)
	return Choice{InClaim, key}, ok
}

// keyOf returns the key of a bind mount's source in Choices. It is the same in each copy of the project's directory.
func (s *storage) keyOf(source string) string {
	if rel, _ := project.Below(source, s.project.WorkingDir); s.project.Paths[source].Relative {
		return rel
	}
	return source
}

// pathOf is the inverse of keyOf.
func (s *storage) pathOf(key string) string {
	if filepath.IsAbs(key) {
		return key
	}
	return filepath.Join(s.project.WorkingDir, key)
}

func (s *storage) chooseBinds() {
	writable := map[string]bool{}
	for _, name := range sortedKeys(s.services) {
		mounts := s.mountsOf(name)
		for _, hook := range s.services[name].PreStart {
			mounts = slices.Concat(mounts, ownMounts(name, hook.ContainerSpec))
		}
		for _, m := range mounts {
			if m.Type == types.VolumeTypeBind && !s.isDockerSocket(m.Source) {
				writable[m.Source] = writable[m.Source] || !m.ReadOnly
			}
		}
	}
	sources := sortedKeys(writable) // parents come first
	for _, dir := range s.opts.Copy {
		if !slices.ContainsFunc(sources, func(source string) bool { return project.Within(source, dir) }) {
			s.about("").refuse("--copy", "no service mounts "+dir, "name the source of a bind mount")
		}
	}
	s.out.Choices = map[string]Choice{}
	maps.Copy(s.out.Choices, s.opts.Choices)
	for _, source := range sources {
		d := s.decide(source, writable[source])
		s.binds[source] = d
		// An empty Secret stands in for a missing path only until the path exists.
		provisional := d.Place == InSecret && s.project.Paths[source].Kind == project.Missing
		if d.problem == "" && !provisional {
			s.out.Choices[s.keyOf(source)] = d.Choice
		}
	}
}

func (s *storage) isDockerSocket(source string) bool {
	return slices.ContainsFunc([]string{source, s.project.Paths[source].Resolved}, func(p string) bool {
		return slices.Contains([]string{"docker.sock", "podman.sock", "containerd.sock"}, filepath.Base(p))
	})
}

// decide chooses the place of a bind mount's data. Data never move unless Options.Copy says so.
func (s *storage) decide(source string, writable bool) decision {
	local := s.project.Paths[source]
	key := s.keyOf(source)
	old, recorded := s.opts.Choices[key]
	if old == (Choice{InClaim, key}) && local.Kind == project.RegularFile {
		// The claim is the directory that stood in for a missing file.
		old = Choice{}
		recorded = false
	}
	copied := slices.ContainsFunc(s.opts.Copy, func(dir string) bool { return project.Within(source, dir) })
	here := local.Relative || s.opts.Local // source is a path of this machine
	parent, nested := s.enclosing(source, InClaim)
	dataOnNode := !here || old.Place == OnNode
	// A recorded mount must not join a claim that was filled earlier, because that claim lacks the mount's data.
	copiedWithParent := copied && s.opts.Choices[parent].Place != InClaim
	mayJoinParent := !recorded || copiedWithParent
	switch {
	case old.Place == InClaim || old.Place == FileInClaim:
		return decision{Choice: old}
	case copied && dataOnNode && !s.opts.Local:
		return decision{problem: "--copy cannot read " + source + ", which is on the node", remedy: "run the command on the node"}
	case nested && here && mayJoinParent:
		return decision{Choice: s.out.Choices[parent]}
	case copied:
		return upload(source, key, local, local.Small && !writable)
	case old.Place == InSecret && !local.Small:
		return decision{problem: source + " is missing, or no longer fits into a Secret",
			remedy: "restore it, or add --copy " + ShellLine(source)}
	case old.Place == InSecret, old.Place == OnNode && !s.opts.Local:
		return decision{Choice: old}
	case s.opts.Replicated && local.Relative && !recorded: // goes into the cluster, as if the command ran on another machine
	case s.opts.Local || !here:
		return decision{Choice: Choice{OnNode, source}}
	}
	if parent, ok := s.enclosing(source, OnNode); ok {
		rel, _ := project.Below(source, s.pathOf(parent))
		return decision{Choice: Choice{OnNode, path.Join(s.out.Choices[parent].Path, rel)}}
	}
	return upload(source, key, local, defaultsToSecret(local, writable))
}

// defaultsToSecret reports whether a path that --copy does not name goes into a Secret, and not into a claim.
func defaultsToSecret(local project.Path, writable bool) bool {
	if writable { // a small file is taken for configuration, but a directory for a place to keep data
		return local.Small && local.Kind == project.RegularFile
	}
	return local.Small || local.Kind == project.Missing
}

// enclosing returns the key of the nearest parent of source whose data have the place.
func (s *storage) enclosing(source string, place Place) (key string, ok bool) {
	for dir := filepath.Dir(source); dir != source; dir = filepath.Dir(source) {
		if rel, _ := project.Below(dir, s.project.WorkingDir); s.out.Choices[rel].Place == place {
			return rel, true
		}
		if s.opts.Local && s.out.Choices[dir].Place == place {
			return dir, true
		}
		source = dir
	}
	return "", false
}

// upload decides for a path whose data go into the cluster.
func upload(source, key string, local project.Path, secret bool) decision {
	switch {
	case local.Kind == project.Special || local.Kind == project.Inaccessible:
		return decision{problem: source + " is no readable file or directory", remedy: "mount it by its absolute path on the node"}
	case secret:
		return decision{Choice: Choice{Place: InSecret}}
	case local.Kind == project.RegularFile:
		return decision{Choice: Choice{FileInClaim, key}}
	}
	return decision{Choice: Choice{InClaim, key}}
}
