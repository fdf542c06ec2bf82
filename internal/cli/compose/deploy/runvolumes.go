package deploy

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

// isRunVolume reports whether `run -v` has added the mount at a target of a service.
func (p *request) isRunVolume(service, target string) bool {
	return service == p.oneOff && slices.Contains(p.runTargets, target)
}

// checkRunVolumes refuses a path of `run -v` that would become a new claim, or a read-only copy against the user's wish. The
// command's files would never arrive at that path, and later commands would see its former files.
func (p *servicePlan) checkRunVolumes() error {
	for _, m := range p.full.Mounts {
		if !p.isRunVolume(m.Service, m.Target) || m.Source == "" || m.Place == translate.OnNode {
			continue
		}
		readOnly := slices.ContainsFunc(p.file.Services[m.Service].Volumes, func(v types.ServiceVolumeConfig) bool {
			return v.Source == m.Source && v.Target == m.Target && v.ReadOnly
		})
		isCopy := m.Place == translate.InSecret && readOnly
		if !isCopy && p.claims[m.Claim] == nil {
			return fmt.Errorf("--volume: the container cannot reach %s of this machine: add :ro for up to 1 MiB, "+
				"pass the data through standard input or output, or name an absolute path of node %s", m.Source, p.site.node.Name)
		}
	}
	return nil
}

// forgetRunVolumes takes the mounts of `run -v` out of the record, because they say nothing about the service's data. before is
// the record without this command's results.
func (p *rollout) forgetRunVolumes(before record) {
	if len(p.runTargets) == 0 {
		return
	}
	r := &p.record
	added := func(m mount) bool { return p.isRunVolume(m.Service, m.Target) }
	r.Mounts = append(slices.DeleteFunc(r.Mounts, added), filter.Slice(before.Mounts, added)...)
	slices.SortStableFunc(r.Mounts, func(a, b mount) int { return cmp.Compare(a.Service, b.Service) })
	r.Choices = maps.Clone(r.Choices)
	for _, m := range p.services.result.Mounts {
		if !p.isRunVolume(m.Service, m.Target) || m.Source == "" {
			continue
		}
		relative, _ := project.Below(m.Source, p.file.WorkingDir)
		for _, key := range []string{m.Source, relative} {
			if _, recorded := before.Choices[key]; !recorded {
				delete(r.Choices, key)
			}
		}
	}
}
