package node

import (
	"cmp"
	"path/filepath"

	resourcev1 "k8s.io/api/resource/v1"

	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/node/dra"
)

// ClaimsFile is the file in the data directory with the ResourceClaims that drivers have prepared.
const ClaimsFile = "resource-claims.json"

// draParts are the node's parts for dynamic resource allocation.
type draParts struct {
	drivers *dra.Drivers
	claims  *dra.Claims
	upkeep  dra.Upkeep
}

func (n *Node) newDRA() draParts {
	drivers := dra.NewDrivers(n.log)
	refresh := func() { n.pods.refreshClaimUsers() }
	claims := dra.Open(dra.Config{
		File:     filepath.Join(n.cfg.DataDir, ClaimsFile),
		BootFile: filepath.Join(cmp.Or(n.cfg.RunDir, n.cfg.DataDir), "resource-claims"),
		Drivers:  drivers,
		Claim: func(namespace, name string) (*resourcev1.ResourceClaim, bool) {
			return get[*resourcev1.ResourceClaim](n.cache, namespace, name)
		},
		Freed: refresh,
		Log:   n.log,
	})
	upkeep := dra.Upkeep{Drivers: drivers, Slices: n.cache.resourceSlices, Delete: n.Link.API.DeleteSlice, Changed: refresh}
	return draParts{drivers, claims, upkeep}
}

// resourceSlices returns the ResourceSlices of the node.
func (r *assignmentCache) resourceSlices() []*resourcev1.ResourceSlice {
	r.mu.Lock()
	defer r.mu.Unlock()
	var all []*resourcev1.ResourceSlice
	for _, obj := range r.objects {
		if slice, ok := obj.(*resourcev1.ResourceSlice); ok {
			all = append(all, slice)
		}
	}
	return all
}

// refreshClaimUsers makes the pods with ResourceClaims retry at once, and report the health of their devices.
func (s *podSet) refreshClaimUsers() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range s.workers {
		if len(deviceclaims.OfPod(w.pod)) > 0 {
			w.Refresh()
		}
	}
}
