package deploy

import (
	"slices"

	"github.com/wherry-project/wherry/internal/cli/compose/names"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// formerNames returns the workloads that have left the file, and whose data a new workload takes over, as after a rename.
func (p *objectPlan) formerNames(w *workload) []string {
	if p.predecessor(w) != nil {
		return nil
	}
	var found []string
	for _, m := range p.services.mounts() {
		hasData := m.Claim != "" || m.writesDataToNode()
		if !w.has(m.Service) || m.ReadOnly || !hasData {
			continue
		}
		for _, orphan := range orphansOf(p.obsolete, p.known()) {
			if orphan.hasDataOf(m) {
				found = append(found, orphan.GetName())
			}
		}
		if p.record.hasMountsOf(w) { // it has taken the data over earlier
			continue
		}
		for _, old := range p.record.Mounts { // after `down`, only the record knows the former service
			if !slices.Contains(p.known(), old.Service) && !old.ReadOnly && old.source() == m.source() {
				found = append(found, names.Label(old.Service))
			}
		}
	}
	return found
}

// hasDataOf reports whether the workload mounts the claim of a mount, or writes to its path.
func (w *workload) hasDataOf(m mount) bool {
	return mountsClaim(&w.template.Spec, m.Claim) || slices.Contains(hostdirs.Written(&w.template.Spec), m.HostPath)
}

func (r record) hasMountsOf(w *workload) bool {
	return slices.ContainsFunc(r.Mounts, func(m mount) bool { return w.has(m.Service) })
}
