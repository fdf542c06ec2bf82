package podspec

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/json"
)

// HostPathBounds maps paths of a pod's hostPath volumes to their bounds, as a JSON object. A container does not start if a symbolic
// link leads its host path out of the bound.
const HostPathBounds = "wherry.dev/host-path-bounds"

// BoundsOf returns the annotation HostPathBounds. A bound is a file or a directory of the node, by a name without symbolic links.
// BoundsOf returns an error unless all entries are valid.
func BoundsOf(annotations map[string]string, s *corev1.PodSpec) (map[string]string, error) {
	text, ok := annotations[HostPathBounds]
	if !ok {
		return nil, nil
	}
	var bounds map[string]string
	strict, err := json.UnmarshalStrict([]byte(text), &bounds)
	if err == nil && len(strict) > 0 {
		err = strict[0]
	}
	if err != nil {
		return nil, fmt.Errorf(`%w; write JSON such as {"/srv/app/data": "/srv/app"}`, err)
	}
	mounted := map[string]bool{}
	for _, v := range s.Volumes {
		if v.HostPath == nil {
			continue
		}
		if _, ok := bounds[v.HostPath.Path]; ok && ptr.Deref(v.HostPath.Type, "") == corev1.HostPathFileOrCreate {
			return nil, fmt.Errorf("volume %q has the type FileOrCreate, which cannot have a bound; use the type File", v.Name)
		}
		mounted[v.HostPath.Path] = true
	}
	for _, name := range slices.Sorted(maps.Keys(bounds)) {
		if !mounted[name] {
			return nil, fmt.Errorf("the pod has no hostPath volume with the path %q; remove the entry", name)
		}
		if !isCleanPath(name) || !isCleanPath(bounds[name]) {
			return nil, fmt.Errorf("%q and its bound must be absolute paths without .. or a final slash", name)
		}
	}
	return bounds, nil
}

func isCleanPath(name string) bool {
	return path.IsAbs(name) && name == path.Clean(name) && !strings.Contains(name, "\x00")
}
