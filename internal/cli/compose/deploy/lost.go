package deploy

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

// rebuildRecord stands in for a record that was deleted. The claims say which bind mounts were copied, and the workloads
// where the services have their data, and which directories are backed up. Only --no-backup is forgotten.
func (p *Project) rebuildRecord(s *state) {
	r := &s.record
	r.Choices = map[string]translate.Choice{}
	r.Backups = map[string]coverage{}
	for _, claim := range s.claims {
		if choice, copied := translate.ChoiceOf(claim); copied && p.scope.owns(claim) {
			r.Choices[choice.Path] = choice
		}
	}
	for _, w := range s.workloads {
		node := w.template.Spec.NodeSelector[corev1.LabelHostname]
		if node != "" {
			r.Node = node
		}
		if preferred := translate.PreferredNode(&w.template.Spec); preferred != "" {
			r.Node = preferred
			r.Replicated = true
			r.Architecture = w.template.Spec.NodeSelector[corev1.LabelArchStable]
		}
		for _, dir := range podspec.DirectoriesOf(w.template.Annotations, &w.template.Spec) {
			r.Backups[dir] = addedByFlag
		}
		for _, service := range w.Services {
			r.Mounts = append(r.Mounts, mountsOf(w, service, node)...)
		}
	}
}

// mountsOf returns a service's mounts of claims and host paths.
func mountsOf(w *workload, s service, node string) []mount {
	spec := &w.template.Spec
	bounds, _ := podspec.BoundsOf(w.template.Annotations, spec) // the API validates the annotation
	c := container(spec, s.Container)
	if c == nil {
		return nil
	}
	var all []mount
	for _, vm := range c.VolumeMounts {
		m := mount{Service: s.Name, Target: vm.MountPath, ReadOnly: vm.ReadOnly}
		i := slices.IndexFunc(spec.Volumes, func(v corev1.Volume) bool { return v.Name == vm.Name })
		switch {
		case i >= 0 && spec.Volumes[i].HostPath != nil:
			m.Node = node
			m.HostPath = spec.Volumes[i].HostPath.Path
			m.Bound = bounds[m.HostPath]
		case i >= 0 && spec.Volumes[i].PersistentVolumeClaim != nil:
			m.Claim = spec.Volumes[i].PersistentVolumeClaim.ClaimName
			m.SubPath = vm.SubPath
		default:
			continue
		}
		all = append(all, m)
	}
	return all
}

// checkUnrecorded refuses a new claim whose data may be in a place that the record does not know. With a flag for
// the claim, the user has said where its data come from.
func (p *dataPlan) checkUnrecorded(ctx context.Context) error {
	fresh := filter.Slice(p.services.result.Claims, func(c translate.Claim) bool {
		choice, _ := p.options.decide(c.Object.Name, c.Volume, c.DockerName)
		i := slices.IndexFunc(p.fills, func(f fill) bool { return f.claim.Name == c.Object.Name })
		isNew := i >= 0 && p.claims[c.Object.Name] == nil
		if !isNew {
			return false
		}
		isClone := p.fills[i].claim.Spec.DataSource != nil
		isImported := choice == doImport && p.fills[i].path != ""
		return !isClone && !isImported && choice != startEmpty
	})
	if err := p.checkDeleted(ctx, slices.Concat(fresh, p.postponedClaims())); err != nil {
		return err
	}
	if len(fresh) == 0 {
		return nil
	}
	return p.checkOtherProjects(ctx, fresh)
}

// postponedClaims returns the missing claims that only unselected services use, unless a flag lets them start empty.
func (p *dataPlan) postponedClaims() []translate.Claim {
	return filter.Slice(p.services.full.Claims, func(c translate.Claim) bool {
		name := c.Object.Name
		choice, _ := p.options.decide(name, c.Volume, c.DockerName)
		isSelected := slices.ContainsFunc(p.services.result.Claims, func(c translate.Claim) bool { return c.Object.Name == name })
		return !isSelected && p.claims[name] == nil && choice != startEmpty
	})
}

// checkDeleted refuses the claims that went with the record, as when the namespace was deleted. Only the command that writes the new
// record checks this, so missing must also have the claims of the services that start later.
func (p *dataPlan) checkDeleted(ctx context.Context, missing []translate.Claim) error {
	if p.stored != nil || len(missing) == 0 {
		return nil
	}
	deleted, err := p.SavedData(ctx, p.Namespace)
	if err != nil {
		return fmt.Errorf("look for the data of deleted claims: %w; --empty starts without them", err)
	}
	for _, c := range missing {
		if slices.Contains(deleted, c.Object.Name) {
			p.found.refuse("claim %s was deleted, but the trash or a backup has its data: bring them back with "+
				"`%s restore`, or pass --empty",
				c.Object.Name, p.scope.command)
		}
	}
	return nil
}

// checkOtherProjects refuses a volume that another project has under the same name. Docker would give both the same data,
// as after a project has been renamed.
func (p *dataPlan) checkOtherProjects(ctx context.Context, fresh []translate.Claim) error {
	others, err := records(ctx, p.Kube, metav1.NamespaceAll)
	for _, c := range fresh {
		for _, other := range others {
			p.warnOfRenamedDirectory(c, other)
			i := slices.IndexFunc(other.Mounts, func(m mount) bool { return m.Volume != "" && m.Volume == c.DockerName })
			if i >= 0 && other.Project != p.Name {
				p.found.refuse("project %s has the volume %s, and projects share no volumes: pass `-p %[1]s` if this is that project, "+
					"or copy the data with `wherry -n %[3]s volume export %[4]s` and `wherry -n %[5]s volume import %[6]s`, "+
					"or pass --empty=%[2]s",
					translate.ShellLine(other.Project), translate.ShellLine(c.DockerName), other.namespace,
					translate.ShellLine(other.Mounts[i].Claim), p.Namespace, c.Object.Name)
			}
		}
	}
	return err
}

// warnOfRenamedDirectory warns if another project has the same bind mount in a claim, and its directory is gone. Under Docker, the
// data would have moved with the directory. It is no refusal, since that project may have been started on another machine.
func (p *dataPlan) warnOfRenamedDirectory(c translate.Claim, other located) {
	dir := other.Last.Directory
	if c.From == "" || other.Project == p.Name || dir == "" || !isMissing(dir) {
		return
	}
	for _, m := range p.services.mounts() {
		same := func(old mount) bool {
			return old.Claim == m.Claim && old.Service == m.Service && old.Target == m.Target && !old.ReadOnly && old.Volume == ""
		}
		if m.Claim == c.Object.Name && slices.ContainsFunc(other.Mounts, same) {
			p.found.warn("claim %s gets the files of %s, but project %s, whose directory %s is "+
				"gone, has written its data to the claim %[5]s/%[1]s: if you have renamed that directory, "+
				"run `wherry compose down`, and continue with `%[6]s`", m.Claim, c.From, other.Project, dir, other.namespace,
				translate.ShellLine("wherry", "compose", "-p", other.Project, "up", "-d"))
		}
	}
}
