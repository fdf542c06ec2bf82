package restoreplan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds/batch"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/cluster/savedobjects"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// sameMoment is how far apart the parts of a point may be without a warning.
const sameMoment = 2 * time.Minute

// checkMoment says where the result of the plan is not of one moment. If Wherry has chosen the copies, it refuses to create a
// workload on the data of another version.
func checkMoment(ctx context.Context, p *planner) error {
	if p.As != "" {
		return nil
	}
	warnOfTimes(p)
	warnOfUnusedClaims(p)
	for _, workload := range p.workloads() {
		warnOfEarlierVersion(p, workload)
		if !usesRestored(p, workload) && !p.forNamespace() {
			continue
		}
		warnOfOtherData(p, workload)
		for _, written := range otherHostPaths(p, workload) {
			p.ops.Warn(staysOnHost, p.nameOf(workload), written)
		}
		warnOfWithheld(p, workload)
		if err := checkVersion(p, workload); err != nil {
			return err
		}
	}
	return warnOfNodes(ctx, p)
}

func warnOfTimes(p *planner) {
	if len(p.copies) == 0 {
		return
	}
	byTime := func(a, b points.Copy) int { return a.Time.Compare(b.Time) }
	sorted := slices.SortedStableFunc(slices.Values(p.copies), byTime)
	first := sorted[0]
	last := sorted[len(sorted)-1]
	apart := last.Time.Sub(first.Time)
	if len(p.copies) > 1 && !areOfOneMoment(first, last) {
		p.ops.Warn("the claims are of different moments: %s is %s older than %s", first.Name(), duration.HumanDuration(apart), last.Name())
	}
	if later := p.plan.Source.Time.Sub(last.Time); p.revert && later > sameMoment {
		p.ops.Warn("the objects are %s newer than the data, and may be of another version", duration.HumanDuration(later))
	}
}

// warnOfUnusedClaims names the claims that return to a point of their namespace while their workload is missing. Only the workload
// tells which other claims and directories belong to them.
func warnOfUnusedClaims(p *planner) {
	if !p.forNamespace() || !p.hasMoment() {
		return
	}
	workloads := p.workloads()
	isPartial := len(p.unrestored()) > 0
	for _, c := range p.copies {
		isUsed := slices.ContainsFunc(workloads, func(workload api.Object) bool { return savedobjects.Uses(workload, c.Name()) })
		mayLeaveData := isPartial || c.Form != points.Backup // only a backup includes directories
		if !isUsed && mayLeaveData {
			p.ops.Warn("no built-in workload uses %s now, so other data of its application may be of a different moment",
				hostdirs.Describe(c.Name()))
		}
	}
}

// oneDeletion is how far apart the claims of a pod may arrive in the trash if they were deleted together.
const oneDeletion = 5 * time.Second

func areOfOneMoment(first, last points.Copy) bool {
	switch apart := last.Time.Sub(first.Time); {
	case first.Batch != last.Batch:
		return false
	case first.Batch != "":
		return apart <= sameMoment
	case first.Form != last.Form:
		return false
	default: // pods go on writing between two snapshots or two imports
		return first.Form != points.Snapshot && !first.Superseded() && apart <= oneDeletion
	}
}

// staysOnHost is the warning about a workload and a path.
const staysOnHost = "%s writes to %s on its host, which does not return with it, and stays as it is"

// warnOfOtherData names the data of a workload that do not return.
func warnOfOtherData(p *planner, workload api.Object) {
	for _, claim := range p.unrestored() {
		_, isDirectory := hostdirs.Parse(claim) // the database of its files mostly belongs to another workload
		matters := usesRestored(p, workload) || p.hasMoment()
		matters = matters || isDirectory && len(p.copies) > 0
		if matters && savedobjects.Uses(workload, claim) {
			p.ops.Warn("%s of %s keeps its present data, which are of a different moment", hostdirs.Describe(claim), p.nameOf(workload))
		}
	}
}

// otherHostPaths returns the paths of a workload that neither return, nor are named by warnOfOtherData.
func otherHostPaths(p *planner, workload api.Object) (paths []string) {
	for _, written := range hostdirs.Written(&savedobjects.TemplateOf(workload).Spec) {
		contains := func(name string) bool {
			d, _ := hostdirs.Parse(name)
			return beneath.Within(written, d.Path)
		}
		if !slices.ContainsFunc(append(p.plan.Names(), p.unrestored()...), contains) {
			paths = append(paths, written)
		}
	}
	return paths
}

// warnOfEarlierVersion names the data that stay although their workload is created, or gets other images.
func warnOfEarlierVersion(p *planner, workload api.Object) {
	kind, _ := p.State.Codec().Kinds().Of(workload)
	present := p.State.Lookup(kind.Key(p.Namespace, workload.GetName()))
	for _, name := range append(p.unrestored(), otherHostPaths(p, workload)...) {
		keepsImages := present != nil && slices.Equal(savedobjects.ImagesOn(name, present), savedobjects.ImagesOn(name, workload))
		if savedobjects.Uses(workload, name) && !keepsImages {
			p.ops.Warn("%s may return in an earlier version than the data of %s, which stay", p.nameOf(workload), hostdirs.Describe(name))
		}
	}
}

// warnOfWithheld names a workload whose pods do not run its template, unless the restore sees to that.
func warnOfWithheld(p *planner, workload api.Object) {
	w, rollsBack := rollback.Of(workload)
	if !rollsBack || !usesRestored(p, workload) || workload.GetUID() == "" {
		return
	}
	returns := slices.ContainsFunc(p.plan.Returning(), func(ref restorerecord.Ref) bool { return ref.Key == w.Key() })
	if record := rollback.RecordOf(w); record.Delay != nil && !returns {
		p.ops.Warn("%s starts revision %s on these data, because its template is held back: `wherry status` says why", w, record.Current)
	}
}

// checkVersion compares a workload with the version that last ran on its data.
func checkVersion(p *planner, workload api.Object) error {
	name := p.nameOf(workload)
	created := workload.GetUID() == ""
	for _, c := range p.copies {
		if !savedobjects.Uses(workload, c.Name()) {
			continue
		}
		others := claims.OtherImages(c.Images, savedobjects.ImagesOn(c.Name(), workload))
		mismatch := fmt.Sprintf("%s is of another version than the data of %s, which have run with %s",
			name, hostdirs.Describe(c.Name()), strings.Join(others, ", "))
		switch older := c.Time.Sub(p.plan.Source.Time); {
		case len(others) > 0 && created && !p.hasMoment():
			why := "the backup of " + mismatch + " (to keep these data, pass --data-only, and apply your manifests)"
			return &points.Ambiguity{Why: why, Choices: p.History.Candidates()}
		case len(others) > 0:
			p.ops.Warn("%s", mismatch)
		case created && !p.revert && older > 0:
			p.ops.Warn("%s is %s older than the data of %s, and may be of an earlier version: --to %s returns both to one moment",
				name, duration.HumanDuration(older), hostdirs.Describe(c.Name()), points.LastBackup)
		}
	}
	return nil
}

// warnOfNodes names the claims whose data return on another node than their pods need.
func warnOfNodes(ctx context.Context, p *planner) error {
	for _, step := range p.plan.Steps {
		if step.Directory != nil {
			continue
		}
		if node := pinnedNode(p, step.Claim); node != step.Target.Node && rollback.NodeReady(node, p.State.Lookup) {
			warnOfNode(p, step, node, "must run on node "+node)
			continue
		}
		group, err := p.ops.Group(ctx, step.Claim)
		if _, tooLarge := errors.AsType[*transfers.Refusal](err); tooLarge {
			continue
		} else if err != nil {
			return err
		}
		siblings, err := p.ops.Siblings(ctx, group)
		if err != nil {
			return err
		}
		for _, other := range siblings {
			if other.Node != step.Target.Node && !claims.Replicated(other.Volume) && rollback.NodeReady(other.Node, p.State.Lookup) {
				warnOfNode(p, step, other.Node, "also need claim "+other.Claim.Name)
				break
			}
		}
	}
	return nil
}

// warnOfNode says why the pods of a claim need another node. It advises no move to a tainted node, because the move itself ignores
// the taints of a node that a person names.
func warnOfNode(p *planner, step restorerecord.Step, node, why string) {
	advice := fmt.Sprintf("afterwards run `wherry -n %s volume move %s %s --evict`", p.Namespace, step.Claim, node)
	if isShunned(p, node) {
		advice = fmt.Sprintf("node %s is tainted, so see `wherry status` afterwards", node)
	}
	p.ops.Warn("claim %s returns on node %s, but its pods %s: %s", step.Claim, step.Target.Node, why, advice)
}

// pinnedNode returns the node that a workload of a claim selects by name after the restore, or "".
func pinnedNode(p *planner, claim string) string {
	for _, workload := range p.workloads() {
		node := savedobjects.TemplateOf(workload).Spec.NodeSelector[corev1.LabelHostname]
		if node != "" && savedobjects.Uses(workload, claim) && !hasFinished(workload) {
			return node
		}
	}
	return ""
}

// hasFinished reports whether a workload is a Job or a pod that never runs again.
func hasFinished(workload api.Object) bool {
	switch w := workload.(type) {
	case *batchv1.Job:
		return batch.Finished(w) != nil
	case *corev1.Pod:
		return podstate.TerminalPhase(w.Status.Phase)
	default:
		return false
	}
}
