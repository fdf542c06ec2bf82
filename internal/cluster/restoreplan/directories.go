package restoreplan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/cluster/savedobjects"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// DirectoryResource is the resource in the subject of a request for a directory, whose name is PATH or NODE:PATH.
const DirectoryResource = "directories"

// wasRemoved reports whether a node has left the cluster.
func wasRemoved(p *planner, node string) bool {
	_, exists := p.State.Get(api.Key{Resource: "nodes", Name: node})
	return !exists
}

// isShunned reports whether a node exists and is placement.Shunned.
func isShunned(p *planner, name string) bool {
	n, exists := p.State.Lookup(api.Key{Resource: "nodes", Name: name}).(*corev1.Node)
	return exists && placement.Shunned(n)
}

// nodeFor returns the node on which a directory returns, or "" if a person must choose it. It follows no claim and no pod to a
// tainted node, which can take a replicated claim over, or keep an evicted pod for good.
func nodeFor(p *planner, d hostdirs.Directory) string {
	if !wasRemoved(p, d.Node) {
		return d.Node
	}
	if p.Node != "" {
		return p.Node
	}
	for _, step := range p.plan.Steps {
		if step.Copy.Node == d.Node && !isShunned(p, step.Target.Node) {
			return step.Target.Node
		}
	}
	for _, name := range slices.Sorted(maps.Keys(p.History.Present)) {
		if present, _ := hostdirs.Parse(name); present.Path == d.Path && !isShunned(p, present.Node) {
			return present.Node
		}
	}
	if log, err := restorerecord.Load(p.State, p.Namespace); err == nil { // the catalog has read it before
		if node := log.Destination(d); !wasRemoved(p, node) {
			return node
		}
	}
	if nodes := p.future.list("nodes", ""); len(nodes) == 1 && !placement.Shunned(nodes[0].(*corev1.Node)) {
		return nodes[0].GetName()
	}
	return ""
}

// isContinued reports whether the node of a directory was removed, and some copies have the same path on a present node.
func isContinued(p *planner, d hostdirs.Directory, copies []points.Copy) bool {
	continues := func(c points.Copy) bool { return c.Directory == d.Path && !wasRemoved(p, c.Node) }
	return wasRemoved(p, d.Node) && slices.ContainsFunc(copies, continues)
}

// usersOf returns the pods of the namespace that may be using a directory.
func usersOf(p *planner, d hostdirs.Directory) (users []*corev1.Pod) {
	for _, obj := range p.future.list("pods", p.Namespace) {
		if pod := obj.(*corev1.Pod); pod.Spec.NodeName == d.Node && !podstate.Done(pod) && hostdirs.Uses(&pod.Spec, d.Path) {
			users = append(users, pod)
		}
	}
	return users
}

func inspect(ctx context.Context, p *planner, d hostdirs.Directory) (hostdirs.State, error) {
	var stopped []string
	for _, pod := range usersOf(p, d) {
		stopped = append(stopped, string(pod.UID))
	}
	ctx, cancel := context.WithTimeout(ctx, transfers.NodeTimeout)
	defer cancel()
	state, err := p.Nodes.Inspect(ctx, d, stopped)
	if err != nil {
		return state, transfers.Refuse(transfers.WrongNode, "directory %v cannot be reached: %v; start that node or, if it is lost for "+
			"good, run `wherry cluster nodes remove %s`", d, err, d.Node)
	}
	return state, nil
}

// chooseMissingDirectory selects a copy of a directory that is missing or empty.
func chooseMissingDirectory(ctx context.Context, p *planner, d hostdirs.Directory, pick func(name string) (points.Copy, error)) error {
	if slices.ContainsFunc(p.History.Points, func(point points.Point) bool { return isContinued(p, d, point.Copies) }) {
		return nil
	}
	if node := nodeFor(p, d); node != "" {
		state, err := inspect(ctx, p, hostdirs.Directory{Node: node, Path: cmp.Or(p.As, d.Path)})
		if err != nil {
			p.ops.Warn("%v", err)
		}
		if err != nil || state.HasData {
			return nil
		}
	}
	switch c, err := pick(d.String()); {
	case errors.Is(err, points.ErrNoPoint):
	case err != nil:
		return err
	case c.Bytes > 0: // otherwise nothing is missing
		p.copies = append(p.copies, c)
	}
	return nil
}

// wantedDirectories returns the directories with copies that belong to the subject.
func wantedDirectories(p *planner) (wanted []hostdirs.Directory) {
	workloads := p.workloads()
	for _, o := range p.saved {
		workloads = append(workloads, o.Saved)
	}
	for _, point := range p.History.Candidates() {
		for _, c := range point.Copies {
			d := hostdirs.Directory{Node: c.Node, Path: c.Directory}
			if c.Directory == "" || slices.Contains(wanted, d) {
				continue
			}
			if !p.forNamespace() || slices.ContainsFunc(workloads, func(w api.Object) bool { return savedobjects.Uses(w, c.Name()) }) {
				wanted = append(wanted, d)
			}
		}
	}
	return wanted
}

// chooseMissingDirectories calls chooseMissingDirectory for the wanted directories that have no copy yet.
func chooseMissingDirectories(ctx context.Context, p *planner, pick func(name string) (points.Copy, error)) error {
	for _, d := range wantedDirectories(p) {
		if p.restores(d.String()) {
			continue
		}
		if err := chooseMissingDirectory(ctx, p, d, pick); err != nil {
			return err
		}
	}
	return nil
}

// warnOfUnpinned names the workloads whose next pods may get another node than the directory's.
func warnOfUnpinned(p *planner, d hostdirs.Directory) {
	for _, w := range p.workloads() {
		s := savedobjects.TemplateOf(w).Spec
		_, onEachNode := w.(*appsv1.DaemonSet)
		hasClaim := slices.ContainsFunc(s.Volumes, func(v corev1.Volume) bool { return v.PersistentVolumeClaim != nil })
		pinned := onEachNode || hasClaim || s.NodeName != "" || len(s.NodeSelector) > 0 || s.Affinity != nil
		if !pinned && hostdirs.Uses(&s, d.Path) && p.State.Count("nodes", "") > 1 {
			p.ops.Warn("%s may start on another node, with an empty %s: give it the nodeSelector %s=%s",
				p.nameOf(w), d.Path, corev1.LabelHostname, d.Node)
		}
	}
}

// warnOfOtherNamespaces names the other namespaces that may have their data in a directory. Their running pods are an obstacle anyway.
func warnOfOtherNamespaces(p *planner, d hostdirs.Directory) {
	var others []string
	for at := range backupcatalog.Written(p.State, "") {
		if at.Namespace != p.Namespace && beneath.Within(at.Path, d.Path) {
			others = append(others, at.Namespace)
		}
	}
	for _, namespace := range slices.Sorted(slices.Values(others)) {
		p.ops.Warn("namespace %s writes to %s too: on node %s, its files are replaced as well", namespace, d.Path, d.Node)
	}
}

// planDirectories adds a step for each directory. They follow the claims, with which the directories of a removed node must stay.
func planDirectories(ctx context.Context, p *planner) error {
	needs := map[hostdirs.Directory]int64{} // by mount point
	for _, c := range p.copies {
		source := hostdirs.Directory{Node: c.Node, Path: c.Directory}
		if c.Directory == "" {
			continue
		}
		if isContinued(p, source, p.copies) {
			p.ops.Warn("directory %v is left out, because its node was removed, and each node has its own", source)
			continue
		}
		target := hostdirs.Directory{Node: nodeFor(p, source), Path: cmp.Or(p.As, source.Path)}
		if err := checkTarget(p, c, target); err != nil {
			return err
		}
		if err := planDirectory(ctx, p, c, target, needs); err != nil {
			return err
		}
	}
	return nil
}

// checkTarget makes the checks for which no node is asked.
func checkTarget(p *planner, c points.Copy, target hostdirs.Directory) error {
	overlaps := func(step restorerecord.Step) bool {
		return step.Directory != nil && step.Target.Node == target.Node && beneath.Overlap(step.Directory.Path, target.Path)
	}
	switch {
	case wasRemoved(p, target.Node):
		return transfers.Refuse(transfers.WrongNode, "the node of directory %s was removed: pass --node with one of `wherry get nodes`",
			c.Name())
	case c.Form != points.Backup && p.As != "":
		return transfers.Refuse(transfers.WrongNode, "these files are in %s on node %s: copy them from there",
			hostdirs.FormerPath(c.Directory, c.Handle), c.Node)
	case slices.ContainsFunc(p.plan.Steps, overlaps):
		return transfers.Refuse(transfers.Busy, "the point has several copies for %v: restore one directory at a time, as NODE:PATH",
			target)
	}
	for _, pod := range usersOf(p, target) {
		if pod.DeletionTimestamp == nil && metav1.GetControllerOf(pod) == nil {
			return transfers.Refuse(transfers.InUse,
				"pod %s uses directory %v, and has no controller that would start it again: delete it yourself", pod.Name, target)
		}
	}
	return nil
}

// planDirectory adds the step for one directory, and adds its bytes to needs.
func planDirectory(ctx context.Context, p *planner, c points.Copy, target hostdirs.Directory, needs map[hostdirs.Directory]int64) error {
	state, err := inspect(ctx, p, target)
	if err != nil {
		return err
	}
	disk := hostdirs.Directory{Node: target.Node, Path: state.Mount}
	elsewhere := "Its files are in " + hostdirs.FormerPath(c.Directory, c.Handle)
	if c.Reason != points.BeforeRestore { // a former directory only moves back
		needs[disk] += min(max(c.Bytes, 0), math.MaxInt64-needs[disk])
	}
	if c.Form == points.Backup {
		elsewhere = fmt.Sprintf("`wherry -n %s restore DIRECTORY --to %s --as PATH` restores it elsewhere", p.Namespace, c.ID)
		if err := checkBackup(ctx, p, c, state); err != nil {
			return err
		}
	}
	mayReplace := p.hasMoment() && p.As == ""
	switch {
	case state.Obstacle != "":
		return transfers.Refuse(transfers.InUse, "directory %v cannot be restored: %s. %s", target, state.Obstacle, elsewhere)
	case state.HasData && !mayReplace:
		return transfers.Refuse(transfers.InUse, "directory %v is not empty: choose a new path with --as", target)
	case needs[disk] > state.Room:
		return transfers.Refuse(transfers.NoRoom, "directory %v cannot be restored: its file system has room for %s, but needs %s "+
			"beside the present files: free space there. %s",
			target, claims.FormatSize(state.Room), claims.FormatSize(needs[disk]), elsewhere)
	}
	if target.Node != c.Node {
		p.ops.Warn("directory %s returns on node %s, without devices, set-ID bits and capabilities: its pods must run there",
			c.Name(), target.Node)
	}
	warnOfUnpinned(p, target)
	warnOfOtherNamespaces(p, target)
	noteStops(p, usersOf(p, target))
	c.Stamp = ""
	p.plan.Steps = append(p.plan.Steps, restorerecord.Step{
		Directory: &restorerecord.Directory{Path: target.Path, Mount: hostdirs.MountOf(target.Path, state.Mount), MayReplace: mayReplace},
		Copy:      c,
		Target:    transfers.Target{Node: target.Node, Replaces: state.HasData},
	})
	return nil
}

// checkBackup checks that the repository has the backup of a directory, and that newer data are not on a disk that is unmounted.
func checkBackup(ctx context.Context, p *planner, c points.Copy, state hostdirs.State) error {
	found, err := findBackup(ctx, p, c)
	if err != nil {
		return err
	}
	if larger, shrunk := found.Series.FarLarger(found.Generation); shrunk {
		p.ops.Warn("backup %s of directory %s has %s, but the earlier backup %s has %s: files may have been lost in between",
			c.ID, c.Name(), claims.FormatSize(c.Bytes), larger.ID, claims.FormatSize(larger.Bytes))
	}
	switch unmounted := hostdirs.CheckMounted(found.Series.Directory.Mount, state.Mount); {
	case unmounted == nil, p.As != "":
	case p.hasMoment():
		p.ops.Warn("directory %s returns on another file system, because %v", c.Name(), unmounted)
	default:
		return transfers.Refuse(transfers.NoData, "directory %s is missing, and %v: mount it or, if it is lost, pass --to %s",
			c.Name(), unmounted, c.ID)
	}
	return nil
}
