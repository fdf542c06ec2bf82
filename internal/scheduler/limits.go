package scheduler

import (
	"slices"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
)

const (
	reasonLimit  = "node(s) exceed max volume count"
	reasonDriver = " CSI driver is not installed on the node" // follows the name of the driver
)

// missingDriver returns a CSI driver that one of the claims needs, that sets preventPodSchedulingIfMissing, and that is not
// registered on a node. It returns the first such name in alphabetical order, or "".
func (s *storage) missingDriver(on *nodeState, namespace string, names []string) (missing string) {
	node := s.limits[api.Key{Resource: limitsResource, Name: on.name}]
	for key, d := range s.drivers {
		if !ptr.Deref(d.Spec.PreventPodSchedulingIfMissing, false) {
			continue
		}
		if node != nil && slices.ContainsFunc(node.Spec.Drivers, func(has storagev1.CSINodeDriver) bool { return has.Name == key.Name }) {
			continue
		}
		needed := map[string]bool{}
		s.addVolumes(needed, key.Name, namespace, names)
		sortsFirst := missing == "" || key.Name < missing
		if len(needed) > 0 && sortsFirst {
			missing = key.Name
		}
	}
	return missing
}

// exceedsLimit reports whether adding a pod with the given claims would exceed a CSI driver's volume limit on a
// node. A shared volume counts once.
func (s *storage) exceedsLimit(on *nodeState, namespace string, names []string) bool {
	node := s.limits[api.Key{Resource: limitsResource, Name: on.name}]
	if node == nil {
		return false
	}
	for _, d := range node.Spec.Drivers {
		if d.Allocatable == nil || d.Allocatable.Count == nil {
			continue
		}
		has := map[string]bool{}
		for _, p := range on.pods {
			s.addVolumes(has, d.Name, p.namespace, p.claims)
		}
		before := len(has)
		s.addVolumes(has, d.Name, namespace, names)
		if len(has) > before && len(has) > int(*d.Allocatable.Count) {
			return true
		}
	}
	return false
}

// addVolumes adds the driver's existing and future volumes of the named claims.
func (s *storage) addVolumes(to map[string]bool, driver, namespace string, names []string) {
	for _, name := range names {
		c := s.claims[api.Key{Resource: claimsResource, Namespace: namespace, Name: name}]
		if c == nil {
			continue
		}
		if v := s.volumeOf(c); v != nil {
			if v.Spec.CSI != nil && v.Spec.CSI.Driver == driver {
				to[v.Spec.CSI.VolumeHandle] = true
			}
		} else if class := s.classOf(c); class != nil && class.Provisioner == driver {
			to[namespace+"/"+name] = true
		}
	}
}
