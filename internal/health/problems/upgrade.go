package problems

import (
	"maps"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

// checkUpgrade reports an upgrade that has not reached all machines, or has not been finished.
func checkUpgrade(s *search) {
	f := &Finding{Key: clusterKey, Aspect: aspectUpgrade, Reason: "UpgradeUnfinished", Routine: true}
	machines := map[string]string{} // one for each version
	for _, n := range s.allNodes {
		if placement.NodeReady(n) && metav1.HasAnnotation(n.ObjectMeta, level.Annotation) {
			machines[n.Status.NodeInfo.KubeletVersion] = "node " + n.Name
		}
	}
	possible := s.snap.Level()
	for _, m := range s.Members {
		if m.Answers {
			machines[m.Version] = "member " + m.Name
			possible = max(possible, m.Level)
		}
	}
	switch {
	case len(machines) > 1:
		var examples []string
		for _, version := range slices.Sorted(maps.Keys(machines)) {
			examples = append(examples, machines[version]+" runs "+version)
		}
		f.Cause = "its machines run different versions: " + strings.Join(examples, ", ")
		f.suggest("Install the same package on all machines of this list", remedy.Local("wherry cluster upgrade"))
	case possible > s.snap.Level():
		f.Cause = "all machines are upgraded, but the new formats are not in use yet"
		f.suggest("Finish the upgrade, which cannot be undone", remedy.Local("wherry cluster upgrade --finish"))
	default:
		return
	}
	s.add(f)
}
