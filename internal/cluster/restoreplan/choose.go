package restoreplan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/savedobjects"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// choose selects the copies and the saved objects. For the undo of an update, it makes the whole plan.
func choose(ctx context.Context, p *planner) error {
	if !p.hasMoment() {
		return chooseMissing(ctx, p)
	}
	point, err := findPoint(ctx, p)
	if w, undoes := updateToUndo(p, point, err); undoes {
		return planUndo(ctx, p, w)
	}
	if errors.Is(err, points.ErrNoPoint) {
		return fmt.Errorf("%w; --to also takes %s, %s, %s, a time such as 2030-01-02, and an age such as 36h",
			errNoPoint(p, "no such restore point"), points.LastBackup, points.LastUpdate, points.LastRestore)
	}
	if err != nil {
		return err
	}
	p.copies = slices.Clone(point.Copies)
	if err := readObjectsOf(ctx, p, point); err != nil {
		return err
	}
	// The workloads that return would give such a claim an empty volume.
	for _, claim := range savedClaims(p) {
		if p.restores(claim.Name) || p.exists(claim.Name) {
			continue
		}
		if c, found := p.History.Nearest(claim.Name, point); found {
			p.copies = append(p.copies, c)
			p.ops.Warn("the point lacks claim %s, which gets its nearest copy, of a different moment", claim.Name)
		}
	}
	return chooseMissingDirectories(ctx, p, func(name string) (points.Copy, error) {
		c, found := p.History.Nearest(name, point)
		if !found || point.Reason == points.BeforeRestore { // an undo returns only what its restore has replaced
			return c, points.ErrNoPoint
		}
		return c, nil
	})
}

// findPoint returns the point that a person has named. For a claim, that may also be data which are in no point.
func findPoint(ctx context.Context, p *planner) (points.Point, error) {
	if p.Point == "" {
		return p.History.At(p.Time)
	}
	if p.forClaim() { // a volume's name stands for that volume, not for its point
		point, err := findVolume(p)
		if !errors.Is(err, points.ErrNoPoint) {
			return point, err
		}
	}
	point, err := p.History.Named(p.Point)
	mayBeUnrecorded := p.forClaim() && p.Repository != nil && restic.IsSnapshotID(p.Point)
	if !errors.Is(err, points.ErrNoPoint) || !mayBeUnrecorded {
		return point, err
	}
	found, err := p.Repository.FindBackup(ctx, p.Namespace, p.Subject.Name, p.Point)
	if err != nil {
		return points.Point{}, err
	}
	return pointOf(found.Series.Copy(found.Generation)), nil
}

func pointOf(c points.Copy) points.Point {
	return points.Point{Reason: c.Reason, NamespaceUID: c.NamespaceUID, Copies: []points.Copy{c}}
}

// findVolume returns the deleted volume that the request names. It may be of any claim, namespace or cluster.
func findVolume(p *planner) (points.Point, error) {
	named, err := p.History.Named(p.Point)
	// A node chooses the names of its data, so they must not pass for the ID or the alias of a point.
	isOtherName := restic.IsSnapshotID(p.Point) || points.IsLongID(p.Point) || points.IsAlias(p.Point)
	isSnapshot := err == nil && slices.ContainsFunc(named.Copies, func(c points.Copy) bool { return c.Form == points.Snapshot })
	if isOtherName || isSnapshot {
		return points.Point{}, points.ErrNoPoint
	}
	found, err := deletedPoints(p, func(d *transfers.Deleted) bool { return p.Point == d.Name || p.Point == d.Name+"@"+d.Node })
	switch {
	case err != nil:
		return points.Point{}, err
	case len(found) == 0:
		return points.Point{}, points.ErrNoPoint
	case found[0].ID() != found[len(found)-1].ID():
		return points.Point{}, &points.Ambiguity{Why: "several nodes have a volume " + p.Point, Choices: found}
	}
	volume := found[0].Copies[0]
	if signed, _ := named.Of(volume.Claim); signed.Handle == volume.Handle && signed.Node == volume.Node {
		return named, nil
	}
	p.ops.Warn("volume %s on node %s is in no restore point of claim %s, so it may have the data of another claim",
		volume.Handle, volume.Node, volume.Claim)
	return found[0], nil
}

// deletedPoints returns the matching deleted volumes as points of the request's claim, with the IDs VOLUME@NODE.
func deletedPoints(p *planner, match func(*transfers.Deleted) bool) ([]points.Point, error) {
	all, err := p.deleted()
	var found []points.Point
	for i := range all {
		d := &all[i]
		if !match(d) {
			continue
		}
		c := points.Copy{ID: d.Name + "@" + d.Node, Claim: p.Subject.Name, Node: d.Node, Handle: d.Name}
		c.Form = points.Volume
		c.Reason = points.Unclaimed
		if !d.Retained() {
			c.Form = points.Trash
			c.Time = d.DeletionTimestamp.Time
		}
		found = append(found, pointOf(c))
	}
	return found, err
}

// chooseMissing selects the newest copy of each claim that lacks its data, and the newest objects.
func chooseMissing(ctx context.Context, p *planner) error {
	if err := readNewestObjects(ctx, p); err != nil {
		return err
	}
	for _, claim := range wantedClaims(p) {
		switch has, err := hasData(ctx, p, cmp.Or(p.As, claim)); {
		case err != nil:
			return err
		case has:
			continue
		}
		c, err := p.History.Latest(claim)
		if errors.Is(err, points.ErrNoPoint) {
			if _, pv, err := p.ops.Local(ctx, claim); err == nil && metav1.HasAnnotation(pv.ObjectMeta, claims.HasData) {
				p.ops.Warn("claim %s has lost its data, and has no restore point", claim)
			}
			continue
		}
		if err != nil {
			return err
		}
		if err := warnOfNewerBackup(ctx, p, c); err != nil {
			return err
		}
		p.copies = append(p.copies, c)
	}
	if err := chooseMissingDirectories(ctx, p, p.History.Latest); err != nil {
		return err
	}
	return checkOneNamespace(p)
}

// checkOneNamespace lets a person choose if a lost namespace had a predecessor. A GitOps tool may have created it anew, and empty.
func checkOneNamespace(p *planner) error {
	if p.History.Namespace != "" || len(p.saved)+len(p.copies) == 0 {
		return nil
	}
	var uid types.UID
	if len(p.saved) > 0 {
		uid = p.saved[0].Saved.GetUID()
	} else {
		uid = p.copies[0].NamespaceUID
	}
	restoredBefore := len(p.copies) > 0 && !slices.ContainsFunc(p.copies, func(c points.Copy) bool { return !c.Chosen })
	hadOthers := slices.ContainsFunc(p.History.Points, func(point points.Point) bool { return point.NamespaceUID != uid })
	if hadOthers && !restoredBefore {
		return &points.Ambiguity{Why: "several namespaces have had the name " + p.Namespace, Choices: p.History.Candidates()}
	}
	return nil
}

// wantedClaims returns the claims that belong to the subject. A namespace does not get a claim back that
// was deleted before its last backup, and that no workload uses.
func wantedClaims(p *planner) []string {
	wanted := map[string]bool{}
	for _, claim := range savedClaims(p) {
		wanted[claim.Name] = true
	}
	for claim := range p.History.Present {
		if p.forNamespace() || p.History.Wanted(claim) {
			wanted[claim] = true
		}
	}
	workloads := p.workloads()
	for _, point := range p.History.Candidates() {
		for _, c := range point.Copies {
			used := slices.ContainsFunc(workloads, func(w api.Object) bool { return savedobjects.Uses(w, c.Name()) })
			deletedSince := c.Reason == points.Deleted && c.Time.After(p.plan.Source.Time)
			wanted[c.Name()] = wanted[c.Name()] || !p.forNamespace() || used || deletedSince
		}
	}
	var names []string
	for _, claim := range slices.Sorted(maps.Keys(wanted)) {
		if _, isDirectory := hostdirs.Parse(claim); isDirectory {
			continue
		}
		if wanted[claim] {
			names = append(names, claim)
		} else {
			p.ops.Warn("claim %s is left out, because it was deleted earlier: `wherry -n %s restore pvc/%[1]s` brings it back",
				claim, p.Namespace)
		}
	}
	return names
}

// warnOfNewerBackup asks the repository whether it has a newer backup than the catalog knows, as after a crash.
func warnOfNewerBackup(ctx context.Context, p *planner, c points.Copy) error {
	if c.Form != points.Backup {
		return nil
	}
	found, err := p.Repository.FindBackup(ctx, p.Namespace, c.Claim, "")
	if found.Generation.Time.After(c.Time) {
		p.ops.Warn("the repository has the newer backup %s of claim %s, which --to selects", found.Generation.ID, c.Claim)
	}
	for _, warning := range found.Warnings {
		p.ops.Warn("%s", warning)
	}
	return err
}

// hasData reports whether a claim has data, or may have them.
func hasData(ctx context.Context, p *planner, name string) (bool, error) {
	claim, pv, err := p.ops.Local(ctx, name)
	switch {
	case lacksVolume(err):
		return false, nil
	case claim != nil && pv == nil: // on other storage
		return true, nil
	case err != nil:
		return false, err
	case claim.DeletionTimestamp != nil:
		return false, p.ops.ErrDeleting(ctx, name, pv)
	}
	if r, _ := claims.ReplicationOf(pv); r.Reports[r.Secondary].Complete {
		if removed, err := p.ops.Lost(ctx, r.Secondary); err != nil || !removed {
			return true, err
		}
	}
	node := claims.Home(pv)
	removed, err := p.ops.Lost(ctx, node)
	if err != nil || removed {
		return false, err
	}
	if slices.Contains(p.History.Silent, node) {
		p.ops.Warn("claim %s is on node %s, which does not answer: if that machine is lost for good, run "+
			"`wherry cluster nodes remove %[2]s` first", name, node)
		return true, nil
	}
	return !apierrors.IsNotFound(p.ops.Look(ctx, node, pv.Name)), nil
}

// lacksVolume reports whether an error of transfers.Client.Local means that the claim has no data.
func lacksVolume(err error) bool {
	return errors.Is(err, claims.ErrNoVolume) || errors.Is(err, claims.ErrForeignVolume) || apierrors.IsNotFound(err)
}

// NothingMissingError is the Ambiguity of a request without a moment that has nothing to bring back.
type NothingMissingError struct{ *points.Ambiguity }

// Unwrap returns the Ambiguity.
func (e NothingMissingError) Unwrap() error { return e.Ambiguity }

// errNothingToDo returns the error for a request that would change nothing.
func errNothingToDo(p *planner) error {
	if names := p.unrestored(); p.hasMoment() && p.forNamespace() && len(names) > 0 {
		return transfers.Refuse(transfers.NoData, "the point has no copy of %s, and no object to return: `%s` lists the other points",
			hostdirs.Describe(strings.Join(names, " or ")), historyCommand(p))
	}
	if p.hasMoment() {
		return transfers.Refuse(transfers.NoData, "the point has nothing that differs from the present: `%s` lists the others",
			historyCommand(p))
	}
	if choices := p.History.Candidates(); len(choices) > 0 {
		why := append(p.plan.Warnings, "nothing is missing that could return, and a restore replaces data only for a point that you name")
		return NothingMissingError{&points.Ambiguity{Why: strings.Join(why, "; "), Choices: choices}}
	}
	unsigned, err := deletedPoints(p, func(d *transfers.Deleted) bool {
		namespace, claim := d.Claim()
		return p.forClaim() && namespace == p.Namespace && claim == p.Subject.Name
	})
	if err != nil {
		return err
	}
	if len(unsigned) > 0 {
		return &points.Ambiguity{Why: "only a node says that these data are of claim " + p.Subject.Name, Choices: unsigned}
	}
	return errNoPoint(p, "no restore point")
}

func errNoPoint(p *planner, what string) error {
	if len(p.History.Silent) > 0 {
		return transfers.Refuse(transfers.NoData, "%s is known, but node %s does not list its data: start that node, and try again",
			what, strings.Join(p.History.Silent, " and "))
	}
	return apierr.New(apierr.ErrNotFound, "there is %s: `%s` lists the points, and `wherry volume list -A` other data",
		what, historyCommand(p))
}

func historyCommand(p *planner) string {
	if p.forClaim() {
		return "wherry -n " + p.Namespace + " history pvc/" + p.Subject.Name
	}
	return "wherry -n " + p.Namespace + " history"
}
