package deploy

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/base/filecopy"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/docker"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// All stands for all volumes in UpOptions.Import and UpOptions.Empty.
const All = "*"

// fill is a claim to create, or to fill again.
type fill struct {
	claim *corev1.PersistentVolumeClaim
	// path is the local directory or file with its data. Without it, the claim is empty or has a dataSource.
	path string
	// location is where path led when the user was asked.
	location project.Location
	// bind means that path is the source of a bind mount, which the file still names.
	bind bool
	// own means that path is Docker's volume of this very project.
	own bool
}

// open opens the data to whose copy the user has agreed.
func (f fill) open() (*os.File, error) {
	if f.location.Unknown { // the question has named no place
		return os.Open(f.path)
	}
	return filecopy.OpenResolved(f.location.Resolved)
}

// decision is what the flags say about data that could be left behind.
type decision int

const (
	undecided decision = iota
	doImport
	startEmpty
)

// decide returns the decision for data with some names, and whether the user has given one of the names.
func (o UpOptions) decide(names ...string) (_ decision, byName bool) {
	lists := func(list []string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return name != "" && slices.Contains(list, name) })
	}
	switch {
	case lists(o.Import):
		return doImport, true
	case lists(o.Empty):
		return startEmpty, true
	case slices.Contains(o.Import, All):
		return doImport, false
	case slices.Contains(o.Empty, All):
		return startEmpty, false
	default:
		return undecided, false
	}
}

// dataPlan is the part of a plan that decides where the claims get their data.
type dataPlan struct {
	*request
	found    *findings
	site     *sitePlan
	services *servicePlan
	backups  *backupPlan
	changes  *objectPlan

	fills []fill
}

// former returns where a mount had its data at the last Up, if that is another place, and the data may still be there.
func (p *dataPlan) former(m mount) (mount, bool) {
	for _, old := range p.record.Mounts {
		sameMount := old.Service == m.Service && old.Target == m.Target && !p.isRunVolume(m.Service, m.Target)
		hasData := p.claims[old.Claim] != nil || old.writesDataToNode()
		if sameMount && old.source() != m.source() && hasData {
			return old, true
		}
	}
	return mount{}, false
}

// planData decides where each claim gets its data. It refuses whatever would start a service without the data that it had.
func (p *dataPlan) planData(ctx context.Context) error {
	p.fills = nil
	mounts := p.services.mounts()
	inventory := sync.OnceValues(func() (docker.Inventory, error) {
		var names []string
		for _, c := range p.services.result.Claims {
			if c.DockerName != "" {
				names = append(names, c.DockerName)
			}
		}
		return p.Engine.Inventory(ctx, p.Name, names)
	})
	for _, c := range p.services.result.Claims {
		live := p.claims[c.Object.Name]
		if live != nil {
			if err := p.checkClaim(ctx, c, live); err != nil {
				return err
			}
		}
		if live == nil || slices.Contains(p.record.Filling, live.Name) {
			p.planClaim(c, filter.Slice(mounts, func(m mount) bool { return m.Claim == c.Object.Name }), inventory)
		} else {
			p.warnOfLocalChanges(c)
			p.warnOfIdleImport(c)
		}
	}
	if err := p.backups.findRemovedNodes(ctx); err != nil {
		return err
	}
	for _, m := range mounts {
		p.checkMount(m)
	}
	p.checkReaders()
	p.warnOfUnusedClaims()
	return errors.Join(p.checkUnrecorded(ctx), p.backups.checkLost(ctx), p.checkRoom(ctx), ctx.Err())
}

// checkClaim checks a claim that exists.
func (p *dataPlan) checkClaim(ctx context.Context, c translate.Claim, live *corev1.PersistentVolumeClaim) error {
	switch {
	case live.DeletionTimestamp != nil:
		p.found.refuse("claim %s is being deleted: `%s restore pvc/%[1]s` says how to keep its data", live.Name, p.scope.command)
	case !p.scope.owns(live) && !c.External && !p.scope.owns(p.namespace):
		p.found.refuse("claim %s exists, and is not of this project: rename the volume, or declare it as external", live.Name)
	}
	if p.replicated() {
		return p.checkReplicated(ctx, live)
	}
	if p.record.Node == p.site.node.Name && slices.ContainsFunc(p.record.Mounts, func(m mount) bool { return m.Claim == live.Name }) &&
		!slices.ContainsFunc(p.changes.wanted, p.changes.replacesPods) {
		return nil
	}
	pv, err := volumeOf(ctx, p.Kube, live)
	if pv == nil || err != nil {
		return err
	}
	if node := claims.LocalNode(pv); node != "" && node != p.site.node.Name {
		p.found.refuse("claim %s is on node %s, not on %s: pass `--node %[2]s`, or run `wherry compose down` and "+
			"`wherry -n %[4]s volume move %[1]s %[3]s`", live.Name, node, p.site.node.Name, p.Namespace)
	}
	return nil
}

// planClaim plans a claim that is missing, or whose import was interrupted. mounts are its mounts.
func (p *dataPlan) planClaim(c translate.Claim, mounts []mount, inventory func() (docker.Inventory, error)) {
	name := c.Object.Name
	flagName := cmp.Or(c.Volume, name)
	choice, byName := p.options.decide(name, c.Volume, c.DockerName)
	exists := p.claims[name] != nil
	wasUsed := slices.ContainsFunc(p.record.Mounts, func(m mount) bool { return m.Claim == name })
	var old mount
	var moved bool
	for _, m := range mounts {
		if !moved {
			old, moved = p.former(m)
		}
	}
	emptyByName := choice == startEmpty && byName
	switch {
	case wasUsed && !exists && !byName: // a flag for all volumes is no consent to the loss of this claim
		p.found.refuse("claim %s, which had the data of service %s, is gone: bring it back with `%s restore pvc/%[1]s`, "+
			"or pass --empty=%[4]s", name, mounts[0].Service, p.scope.command, flagName)
	case c.From != "" && !emptyByName:
		p.planUpload(c, old, choice)
	case exists && choice == startEmpty: // the claim keeps what it has
	case exists && choice == undecided && moved: // checkMount decides
	case emptyByName, choice == startEmpty && !c.External: // an external volume is expected to have data, so it must be named
		p.fills = append(p.fills, fill{claim: c.Object})
	case moved && choice == doImport:
		p.planMove(c, old, mounts)
	case moved:
		p.found.refuse("service %s had %s in %s, and volume %s would be empty: pass --import=%[4]s to copy the data, or --empty=%[4]s",
			old.Service, old.Target, old.source(), flagName)
	default:
		p.planFromDocker(c, mounts, inventory)
	}
}

// planUpload plans the claim of a bind mount. old is the mount's former place, if it had one.
func (p *dataPlan) planUpload(c translate.Claim, old mount, choice decision) {
	uploadsFormerData := p.site.local && old.Node == p.site.node.Name && project.Within(old.HostPath, c.From)
	switch {
	case choice == startEmpty:
	case old.HostPath != "" && !uploadsFormerData: // the service would continue with other files than it has written
		p.found.refuse("service %s has %s in %s, but claim %s would get %s of this machine: run the command where the data are, "+
			"or pass --empty", old.Service, old.Target, old.source(), c.Object.Name, c.From)
		return
	case old.Claim != "" && !hasFiles(c.From):
		p.found.refuse("service %s had %s in %s, and %s is empty: fill it with `wherry -n %s volume export %s`, or pass --empty",
			old.Service, old.Target, old.source(), c.From, p.Namespace, translate.ShellLine(old.Claim, c.From))
		return
	}
	if isMissing(c.From) {
		p.addEmpty(c)
		return
	}
	p.addImport(c, fill{claim: c.Object, path: c.From, bind: true})
}

func (p *dataPlan) addEmpty(c translate.Claim) {
	if p.claims[c.Object.Name] == nil {
		p.fills = append(p.fills, fill{claim: c.Object})
	}
}

func (p *dataPlan) addImport(c translate.Claim, f fill) {
	f.location = project.Locate(f.path)
	bytes, err := measure(f.path)
	if err != nil {
		p.found.refuse("the data for claim %s cannot be read: %v; use sudo, or fill the claim with `wherry -n %s volume import %[1]s`",
			c.Object.Name, err, p.Namespace)
		return
	}
	c.Fit(bytes)
	if size := c.Object.Spec.Resources.Requests.Storage(); p.claims[c.Object.Name] == nil && bytes > size.Value() {
		p.found.refuse("claim %s would have %v, but %s has %v: raise --size", c.Object.Name, size, f.path, quantity(bytes))
	}
	p.fills = append(p.fills, f)
}

func quantity(bytes int64) *resource.Quantity {
	return resource.NewQuantity((max(bytes, 0)+1<<20-1)>>20<<20, resource.BinarySI)
}

// planMove plans a claim that gets the data of a mount's former place.
func (p *dataPlan) planMove(c translate.Claim, old mount, mounts []mount) {
	source := p.claims[old.Claim]
	switch {
	case old.SubPath != "" || slices.ContainsFunc(mounts, func(m mount) bool { return m.SubPath != "" }):
		p.found.refuse("--import cannot copy %s into a part of claim %s: use `wherry volume export` and `wherry volume import`",
			old.source(), c.Object.Name)
	case source != nil && p.claims[c.Object.Name] == nil:
		requests := c.Object.Spec.Resources.Requests
		if size := source.Spec.Resources.Requests.Storage(); size.Cmp(*requests.Storage()) > 0 {
			requests[corev1.ResourceStorage] = *size
		}
		c.Object.Spec.DataSource = &corev1.TypedLocalObjectReference{Kind: "PersistentVolumeClaim", Name: source.Name}
		p.fills = append(p.fills, fill{claim: c.Object})
	case source != nil:
	case !p.site.local || old.Node != p.site.node.Name:
		p.found.refuse("--import cannot read %s: run the command on that node", old.source())
	default:
		p.addImport(c, fill{claim: c.Object, path: old.HostPath})
	}
}

// planFromDocker plans a claim that may have a predecessor in this machine's Docker.
func (p *dataPlan) planFromDocker(c translate.Claim, mounts []mount, inventory func() (docker.Inventory, error)) {
	name := cmp.Or(c.Volume, c.Object.Name)
	choice, byName := p.options.decide(c.Object.Name, c.Volume, c.DockerName)
	all, err := inventory()
	if err != nil {
		p.found.refuse("Docker may have data for volume %s, but %v: use sudo, or pass --empty=%[1]s", name, err)
		return
	}
	volume, found := all.Named[c.DockerName]
	for _, m := range mounts {
		if !found {
			volume, found = all.Mounted[m.Service][m.Target]
		}
	}
	switch {
	case !found && p.claims[c.Object.Name] != nil:
	case !found && c.External:
		p.found.refuse("external volume %s not found: create claim %s with `wherry -n %s volume import`, or pass --empty=%[1]s",
			name, c.Object.Name, p.Namespace)
	case !found && byName:
		p.found.refuse("--import=%s: Docker has no such volume on this machine", name)
	case !found:
		if choice == doImport {
			p.found.warn("volume %s starts empty: Docker has no such volume on this machine", name)
		}
		p.addEmpty(c)
	case choice != doImport:
		p.found.refuse("Docker has the volume %s on this machine: pass --import=%s to copy its data, "+
			"or --empty=%[2]s to start without them", volume.Name, name)
	case len(volume.Running) > 0:
		p.found.refuse("Docker's volume %s is in use: stop %s first, for example with `docker compose stop`",
			volume.Name, strings.Join(volume.Running, ", "))
	default:
		p.addImport(c, fill{claim: c.Object, path: volume.Dir, own: volume.IsOf(p.Name) && !p.file.SelfNamed})
	}
}

// checkMount checks a mount whose data Up does not bring.
func (p *dataPlan) checkMount(m mount) {
	old, moved := p.former(m)
	choice, _ := p.options.decide(m.Service, m.Claim)
	isNew := !slices.ContainsFunc(p.record.Mounts, func(r mount) bool { return r.source() == m.source() })
	onOtherHost := m.HostPath != "" && !p.site.local
	bindsLocalPath := m.HostPath != "" && p.site.local && !m.ByOptions
	switch {
	case m.ReadOnly || !hostdirs.MayHaveData(m.HostPath):
	case moved && choice != startEmpty && p.leavesData(old, m):
		p.found.refuse("service %s had %s in %s, and would leave these data behind: if %s has what it needs, pass --empty=%[1]s",
			m.Service, m.Target, old.source(), m.source())
	case isNew && onOtherHost && hasFiles(m.HostPath):
		p.found.warn("service %s gets %s, not the files of this machine; --copy %s sends them",
			m.Service, m.source(), translate.ShellLine(m.HostPath))
	case !isNew && bindsLocalPath && isMissing(m.HostPath):
		p.found.warn("%s, which service %s mounts, does not exist, so the service gets an empty directory or waits for its disk",
			m.HostPath, m.Service)
	}
	if !isNew && !m.ReadOnly && hostdirs.MayHaveData(m.HostPath) {
		p.checkOrphans(m)
	}
}

// leavesData reports whether data may stay behind when a mount changes to a host path, or to a claim that exists.
func (p *dataPlan) leavesData(old, m mount) bool {
	if m.Claim != "" {
		claim := p.claims[m.Claim]
		filled := slices.ContainsFunc(p.fills, func(f fill) bool { return f.claim.Name == m.Claim })
		if claim == nil || filled { // planClaim has decided where its data come from
			return false
		}
		isPendingClone := old.Claim != "" && claims.SourceOf(claim) == old.Claim && claim.Spec.VolumeName == ""
		return !isPendingClone
	}
	if p.site.local && p.record.Backups[old.HostPath].included() && old.HostPath == m.HostPath && p.backups.wasRemoved[old.Node] {
		return isMissing(m.HostPath) || isEmpty(m.HostPath) // otherwise a restore has brought it here
	}
	visible := p.site.local && old.Node == p.site.node.Name
	if !visible { // a path that cannot be examined may have data
		return true
	}
	movedByUser := isMissing(old.HostPath) && hasFiles(m.HostPath)
	sameDirectory := project.FollowLinks(old.HostPath) == project.FollowLinks(m.HostPath)
	return !isEmpty(old.HostPath) && !movedByUser && !sameDirectory
}

// checkOrphans refuses a new service beside an orphan with the same data, as after the service has been renamed.
func (p *dataPlan) checkOrphans(m mount) {
	if live, _ := find(p.workloads, m.Service); live != nil {
		return
	}
	for _, orphan := range orphansOf(p.changes.retained, p.known()) {
		shares := func(old mount) bool { return orphan.has(old.Service) && !old.ReadOnly && old.source() == m.source() }
		wasRestored := !p.record.hasMountsOf(orphan) && orphan.hasDataOf(m) // a restore does not change the record
		if wasRestored || slices.ContainsFunc(p.record.Mounts, shares) {
			p.found.refuse("service %s would write to %s beside %s, which the file no longer has: pass --remove-orphans",
				m.Service, m.source(), orphan.Services[0].Name)
		}
	}
}

// usesSource reports whether a workload mounts data that are about to be copied.
func (p *dataPlan) usesSource(w *workload) bool {
	return slices.ContainsFunc(p.fills, func(f fill) bool {
		copied := func(v corev1.Volume) bool {
			return p.site.local && v.HostPath != nil && project.Within(v.HostPath.Path, f.path)
		}
		return mountsClaim(&w.template.Spec, claims.SourceOf(f.claim)) || slices.ContainsFunc(w.template.Spec.Volumes, copied)
	})
}

// checkReaders refuses a copy of data that a service would continue to use.
func (p *dataPlan) checkReaders() {
	for _, w := range filter.Slice(p.changes.retained, p.usesSource) {
		p.found.refuse("service %s also uses the data that are to be copied: include it in this `up`, or remove it", w.Services[0].Name)
	}
}

func (p *dataPlan) warnOfLocalChanges(c translate.Claim) {
	uploaded, recorded := p.record.Uploaded[c.Object.Name]
	if recorded && c.From != "" && changedSince(c.From, uploaded) {
		p.found.warn("%s has changed since it was copied to claim %s, which the services use; "+
			"`wherry -n %s volume import %[2]s --evict` replaces the claim's data", c.From, c.Object.Name, p.Namespace)
	}
}

// warnOfIdleImport warns of --import for a claim that exists, as after a trial with --empty.
func (p *dataPlan) warnOfIdleImport(c translate.Claim) {
	if choice, _ := p.options.decide(c.Object.Name, c.Volume, c.DockerName); choice == doImport && c.From == "" {
		p.found.warn("--import copies nothing into claim %s, which exists; "+
			"`wherry -n %s volume import %[1]s DIRECTORY --evict` replaces its data", c.Object.Name, p.Namespace)
	}
}

// warnOfUnusedClaims names the claims that no service mounts, when a claim is about to start empty.
func (p *dataPlan) warnOfUnusedClaims() {
	if !slices.ContainsFunc(p.fills, func(f fill) bool { return f.path == "" && f.claim.Spec.DataSource == nil }) {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(p.claims)) {
		used := slices.ContainsFunc(p.services.full.Claims, func(c translate.Claim) bool { return c.Object.Name == name })
		if !used && p.scope.owns(p.claims[name]) && len(p.options.Services) == 0 {
			p.found.warn("claim %s stays with its data, but none of these services uses it", name)
		}
	}
}

// checkRoom refuses new claims that do not fit on the node.
func (p *dataPlan) checkRoom(ctx context.Context) error {
	var needed int64
	for _, f := range p.fills {
		class := claims.ClassOf(f.claim)
		onNodeDisk := class == "" || class == claims.LocalClass || class == claims.ReplicatedClass
		if onNodeDisk && p.claims[f.claim.Name] == nil {
			needed += claims.Bytes(f.claim.Spec.Resources.Requests.Storage())
		}
	}
	if needed == 0 {
		return nil
	}
	used, err := p.nodes.volumeUsage(ctx)
	if err != nil {
		return err
	}
	if p.replicated() {
		p.checkHolders(needed, used)
	} else if room, known := claims.LocalRoom(p.site.node, used[p.site.node.Name]); known && room < needed {
		p.found.refuse("node %s has %v left for volumes, and the new claims reserve %v%s: let them start smaller with --size, "+
			"free space there, or choose another node with --node",
			p.site.node.Name, quantity(room), quantity(needed), claims.ProtectedHint(p.site.node, room, needed))
	}
	return nil
}
