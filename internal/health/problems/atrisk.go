package problems

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// maxNamedClaims limits the claims that the problem of a lost node names.
const maxNamedClaims = 4

// claimAtRisk is a claim whose current data are on one node.
type claimAtRisk struct {
	claim api.Key
	// backup is the time of the last backup, or zero.
	backup time.Time
}

// nameClaimsAtRisk adds to each lost node the claims whose data would be lost with the node.
func nameClaimsAtRisk(s *search) {
	var byNode map[string][]claimAtRisk
	for _, n := range s.allNodes {
		f := s.failure(nodeKey(n.Name))
		if f == nil || f.Reason != reasonNodeLost {
			continue
		}
		if byNode == nil {
			byNode = claimsAtRisk(s)
		}
		if list := byNode[n.Name]; len(list) > 0 {
			names := describeClaimsAtRisk(list, s.now)
			f.refine(f.Cause+". It has the only current copy of "+names, keyOf(volumeClaims, "", ""))
		}
	}
}

// claimsAtRisk returns the claims that outlive their pods and have no second replica in sync, by node.
func claimsAtRisk(s *search) map[string][]claimAtRisk {
	backups := map[string]time.Time{}
	if catalog, err := s.catalog(); err == nil && catalog != nil { // checkBackups reports the error
		for _, entry := range catalog.Claims() {
			if entry.Volume != nil {
				backups[entry.Volume.Name] = catalog.LastBackup(entry)
			}
		}
	}
	byNode := map[string][]claimAtRisk{}
	for key, c := range each[*corev1.PersistentVolumeClaim](s, volumeClaims, "") {
		v := localVolume(s, c)
		if v == nil || claims.ForPod(c) {
			continue
		}
		if r, _ := claims.ReplicationOf(v); !r.InSync || r.Unverified != 0 {
			node := claims.Home(v)
			byNode[node] = append(byNode[node], claimAtRisk{claim: key, backup: backups[v.Name]})
		}
	}
	return byNode
}

// describeClaimsAtRisk names the claims that would lose the most.
func describeClaimsAtRisk(list []claimAtRisk, now time.Time) string {
	slices.SortStableFunc(list, func(a, b claimAtRisk) int { return a.backup.Compare(b.backup) })
	var names []string
	for _, c := range list[:min(len(list), maxNamedClaims)] {
		backup := "no backup"
		if !c.backup.IsZero() {
			backup = "backup " + duration.ShortHumanDuration(max(now.Sub(c.backup), 0)) + " ago"
		}
		names = append(names, fmt.Sprintf("claim %s/%s (%s)", c.claim.Namespace, c.claim.Name, backup))
	}
	text := strings.Join(names, ", ")
	if more := len(list) - len(names); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}
