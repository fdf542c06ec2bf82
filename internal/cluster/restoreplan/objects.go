package restoreplan

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/cluster/savedobjects"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// readObjectsOf reads the objects of a point. Deleted data have none of their own, so missing objects come from the backup before them.
func readObjectsOf(ctx context.Context, p *planner, point points.Point) error {
	query := backupcatalog.NamespaceQuery{UID: point.NamespaceUID, LatestID: point.Objects.ID, LatestTime: point.Time()}
	hasReplacedObjects := point.Objects.Reason == points.BeforeRestore || point.Objects.Reason == points.BeforeUpdate
	isOfFormerNamespace := point.NamespaceUID != "" && point.NamespaceUID != p.History.Namespace
	wasLost := p.History.Namespace == "" || isOfFormerNamespace
	switch {
	case !p.withObjects():
		return nil
	case hasReplacedObjects && wasLost: // they would return without the namespace's labels, policies and quotas
		p.ops.Warn("the objects of this point were lost with the namespace: missing objects come from the backup before it, if there is one, " +
			"and may be of another version than the data")
		query.LatestID = ""
		return readObjects(ctx, p, query)
	case hasReplacedObjects:
		objects, err := restorerecord.Replaced(p.State, point.Objects.ID)
		if err != nil {
			return err
		}
		p.plan.Source = restorerecord.Source{Restore: point.Objects.ID, Time: point.Objects.Time}
		p.revert = true
		return selectObjects(p, objects)
	case point.Objects.ID != "":
		err := readObjects(ctx, p, query)
		p.revert = p.plan.Source.Backup == point.Objects.ID
		return err
	case point.Reason == points.Deleted, point.NamespaceUID != p.History.Namespace:
		return readObjects(ctx, p, query)
	default:
		return nil
	}
}

// readNewestObjects reads the newest objects of the namespace. The restore of a lost namespace can be repeated, so the objects of
// that namespace count until they have all returned, and have a new backup.
func readNewestObjects(ctx context.Context, p *planner) error {
	log, err := restorerecord.Load(p.State, p.Namespace)
	if err != nil {
		return err
	}
	present := backupcatalog.NamespaceQuery{UID: p.History.Namespace}
	switch predecessor, complete := log.Predecessor(p.History.Namespace); {
	case predecessor == "":
		return readObjects(ctx, p, present)
	case complete:
		return readObjects(ctx, p, present, backupcatalog.NamespaceQuery{UID: predecessor})
	default:
		return readObjects(ctx, p, backupcatalog.NamespaceQuery{UID: predecessor})
	}
}

// readObjects reads the objects from a backup of the state, if the request asks for objects and a backup has the namespace.
// The fallbacks apply if no backup matches the query.
func readObjects(ctx context.Context, p *planner, query backupcatalog.NamespaceQuery, fallbacks ...backupcatalog.NamespaceQuery) error {
	if !p.withObjects() || p.Repository == nil {
		return nil
	}
	query.Name = p.Namespace
	found, err := p.Repository.ReadNamespace(ctx, query)
	if errors.Is(err, apierr.ErrNotFound) && len(fallbacks) > 0 {
		return readObjects(ctx, p, fallbacks[0], fallbacks[1:]...)
	}
	if errors.Is(err, apierr.ErrNotFound) {
		p.ops.Warn("no backup has the objects of namespace %s", p.Namespace)
		return nil
	}
	if err != nil {
		return transfers.Refuse(transfers.NoData, "%w; --data-only restores the claims without the objects", err)
	}
	for _, resource := range found.Unserved {
		p.ops.Warn("%s are left out: install their CustomResourceDefinition, and run `wherry -n %s restore`", resource, p.Namespace)
	}
	p.plan.Source = restorerecord.Source{Backup: found.ID, Time: found.Time}
	p.savedNamespace = found.Objects[0]
	if uid := found.Objects[0].GetUID(); uid != p.History.Namespace && p.forNamespace() {
		p.plan.Predecessor = uid
	}
	return selectObjects(p, found.Objects)
}

// selectObjects keeps the objects that belong to the subject. For a workload, these are the workload and its configuration.
func selectObjects(p *planner, objects []api.Object) (err error) {
	p.saved, err = savedobjects.Select(p.State.Codec().Kinds(), objects)
	if err != nil || p.forNamespace() {
		return err
	}
	workload := p.State.Lookup(p.Subject)
	if i := slices.IndexFunc(p.saved, func(o savedobjects.Object) bool { return o.Key() == p.Subject }); i >= 0 {
		workload = p.saved[i].Saved
	}
	p.saved = slices.DeleteFunc(p.saved, func(o savedobjects.Object) bool {
		return o.Key() != p.Subject && !savedobjects.Reads(workload, o.Key())
	})
	return nil
}

func savedClaims(p *planner) []*corev1.PersistentVolumeClaim {
	var all []*corev1.PersistentVolumeClaim
	for _, o := range p.saved {
		if claim, ok := o.Saved.(*corev1.PersistentVolumeClaim); ok {
			all = append(all, claim)
		}
	}
	return all
}

// planObjects plans the creation of the missing objects, and the return of templates and configuration.
func planObjects(ctx context.Context, p *planner) error {
	var existing []savedobjects.Object
	for _, o := range p.saved {
		present := p.State.Lookup(o.Key())
		if present != nil && !isIncomplete(o, present) {
			existing = append(existing, o)
		} else if err := planCreation(ctx, p, o); err != nil {
			return err
		}
	}
	// Workloads come first, because the restored templates say which configuration belongs to the data.
	for _, o := range slices.Backward(existing) {
		if err := planUpdate(ctx, p, o); err != nil {
			return err
		}
	}
	slices.Reverse(p.plan.Update)
	if len(p.plan.Create)+len(p.plan.Returning()) == 0 {
		p.plan.Source = restorerecord.Source{}
		return nil
	}
	return checkNamespaceLabels(p)
}

// checkNamespaceLabels refuses to bring objects into a namespace that was created again without its level of Pod Security. Workloads
// whose pods that level has refused would start, and users who return with their rights could become root.
// It warns about other missing labels, because policies select namespaces by label.
func checkNamespaceLabels(p *planner) error {
	const enforce = "pod-security.kubernetes.io/enforce"
	present := p.State.Lookup(api.Key{Resource: "namespaces", Name: p.Namespace})
	if present == nil || p.savedNamespace == nil || present.GetUID() == p.savedNamespace.GetUID() {
		return nil
	}
	var missing []string
	for key, value := range p.savedNamespace.GetLabels() {
		now, exists := present.GetLabels()[key]
		changed := now != value && key != enforce // the administrator may have chosen a stricter level
		if !exists || changed {
			missing = append(missing, key+"="+value)
		}
	}
	slices.Sort(missing)
	former := p.savedNamespace.GetLabels()[enforce]
	if former != "" && former != "privileged" && present.GetLabels()[enforce] == "" {
		return transfers.Refuse(transfers.Missing, "namespace %s was created again without its Pod Security level: run "+
			"`wherry label namespace %[1]s %s=%s`, or choose another level, and repeat the command", p.Namespace, enforce, former)
	}
	if len(missing) > 0 {
		p.ops.Warn("namespace %s was created again without some of its labels, so policies that select these labels do not apply to it: "+
			"if that was not intended, run `wherry label --overwrite namespace %[1]s %s`", p.Namespace, strings.Join(missing, " "))
	}
	return nil
}

// isIncomplete reports whether a controller has created an object anew, without some of its saved fields.
func isIncomplete(o savedobjects.Object, present api.Object) bool {
	if !o.IsDefaultAccount() {
		return false
	}
	next, err := o.Completed(present)
	return err != nil || next != nil // the restore reports the error
}

func planCreation(ctx context.Context, p *planner, o savedobjects.Object) error {
	obj, err := o.New()
	if err != nil {
		return err
	}
	ref := restorerecord.Ref{Key: o.Key(), Name: o.String()}
	switch saved := o.Saved.(type) {
	case *corev1.Namespace:
		p.plan.Namespace = obj.(*corev1.Namespace)
	case *rbacv1.RoleBinding, *rbacv1.Role:
		if p.plan.Predecessor == "" { // somebody may have revoked these rights on purpose
			p.ops.Warn("%v is left out, because rights return only to a namespace that was lost", o)
			return nil
		}
	case *corev1.PersistentVolumeClaim:
		if p.restores(saved.Name) || slices.Contains(p.omitted, saved.Name) {
			return nil
		}
		if ref.Volume, err = retainedVolume(ctx, p, saved); err != nil {
			return err
		}
	default:
		if err := checkSameKind(p, o); err != nil || savedobjects.HasEnded(o.Saved) {
			return err
		}
		if err := checkSameName(p, o); err != nil {
			return err
		}
		p.future.planned[o.Key()] = obj
	}
	p.plan.Create = append(p.plan.Create, ref)
	return nil
}

// checkSameKind refuses to create a Compose service that now has a workload of the other kind. Both would run on the same data.
func checkSameKind(p *planner, o savedobjects.Object) error {
	name := o.Saved.GetName()
	isTwin := func(w api.Object) bool { return savedobjects.IsService(w) && w.GetName() == name }
	if !savedobjects.IsService(o.Saved) || !slices.ContainsFunc(p.workloads(), isTwin) {
		return nil
	}
	return transfers.Refuse(transfers.InUse, "the key restart of service %s has changed since the point: run `wherry compose down %[1]s`, "+
		"which keeps its data, and repeat this command", name)
}

// checkSameName refuses to create a Compose service that seems to have been renamed. Both versions would run on the restored data.
func checkSameName(p *planner, o savedobjects.Object) error {
	if !savedobjects.IsService(o.Saved) || !p.forNamespace() {
		return nil
	}
	for _, w := range filter.Slice(p.workloads(), savedobjects.IsService) {
		isSaved := func(s savedobjects.Object) bool {
			return savedobjects.IsService(s.Saved) && s.Saved.GetName() == w.GetName()
		}
		isShared := func(c points.Copy) bool {
			return savedobjects.Writes(w, c.Name()) && savedobjects.Writes(o.Saved, c.Name())
		}
		if slices.ContainsFunc(p.saved, isSaved) || !slices.ContainsFunc(p.copies, isShared) {
			continue
		}
		return transfers.Refuse(transfers.InUse, "service %s has taken over the data of %s since the point: remove it by "+
			"`wherry compose down SERVICE`, which keeps the data, and repeat this command", w.GetName(), o.Saved.GetName())
	}
	return nil
}

// retainedVolume returns the volume to which a claim without a copy returns, or "" if the claim begins empty.
func retainedVolume(ctx context.Context, p *planner, claim *corev1.PersistentVolumeClaim) (string, error) {
	pv, err := claims.VolumeOf(claim, func(name string) (*corev1.PersistentVolume, error) { return p.ops.Volume(ctx, name) })
	switch {
	case err != nil && !lacksVolume(err):
		return "", err
	case err == nil && transfers.IsReleased(pv):
		return pv.Name, nil
	case claims.Bound(claim) && len(p.History.Silent) > 0:
		return "", errNoPoint(p, "no copy of claim "+claim.Name)
	default:
		p.ops.Warn("claim %s has no copy, and gets an empty volume", claim.Name)
		return "", nil
	}
}

// keepsData reports whether a workload uses claims, and none of them returns. An earlier version might not understand their data.
func keepsData(p *planner, workload api.Object) bool {
	uses := func(claim string) bool { return savedobjects.Uses(workload, claim) }
	return slices.ContainsFunc(p.unrestored(), uses) && !usesRestored(p, workload)
}

func usesRestored(p *planner, workload api.Object) bool {
	return slices.ContainsFunc(p.copies, func(c points.Copy) bool { return savedobjects.Uses(workload, c.Name()) })
}

// planUpdate plans the return of a workload's template, or of the configuration that workloads read.
func planUpdate(ctx context.Context, p *planner, o savedobjects.Object) error {
	present := p.State.Lookup(o.Key())
	next := o.Reverted(present)
	if next == nil {
		w, rollsOut := rollback.Of(present)
		canReturn := rollsOut && !w.Paused || savedobjects.IsServiceJob(present)
		if canReturn && p.revert && usesRestored(p, present) {
			p.plan.Unchanged = append(p.plan.Unchanged, restorerecord.Ref{Key: o.Key(), Name: o.String()})
		}
		return nil
	}
	workloads := []api.Object{next}
	if savedobjects.TemplateOf(next) == nil {
		workloads = slices.DeleteFunc(p.workloads(), func(w api.Object) bool { return !savedobjects.Reads(w, o.Key()) })
	}
	switch {
	case len(workloads) == 0 && !podspec.Enabled(o.Saved, podspec.RestoreWithData):
		return nil
	case !p.revert:
		// A tool that has created the application again may have generated passwords that the data do not know.
		if present.GetUID() != o.Saved.GetUID() && len(p.copies) > 0 {
			p.ops.Warn("%v was created again, and stays as it is although its backup differs: if you delete it first, it returns too", o)
		}
		return nil
	case slices.ContainsFunc(workloads, func(w api.Object) bool { return keepsData(p, w) }):
		p.ops.Warn("%v stays as it is, because it belongs to claims that do not return", o)
		return nil
	}
	if w, _ := rollback.Of(present); w.Paused {
		return transfers.Refuse(transfers.Busy, "%v is paused, so its template cannot return: run `wherry -n %s rollout resume %[1]v`, "+
			"or pass --data-only", o, p.Namespace)
	}
	if err := checkReturn(ctx, p, o, next); err != nil {
		return transfers.Refuse(transfers.Busy, "%v cannot return: %w; delete it first, or pass --data-only", o, err)
	}
	warnOfManager(p, present)
	warnOfMovedTags(p, present, next)
	p.future.planned[o.Key()] = next
	p.plan.Update = append(p.plan.Update, restorerecord.Ref{Key: o.Key(), Name: o.String()})
	return nil
}

// checkReturn makes a dry run of the write that sets an object back.
func checkReturn(ctx context.Context, p *planner, o savedobjects.Object, next api.Object) error {
	if !savedobjects.IsServiceJob(next) {
		trial := next.DeepCopyObject().(api.Object)
		trial.SetResourceVersion("") // the object's status may have changed since p.State
		return p.API.CheckUpdate(ctx, trial)
	}
	job, err := o.NewJob(next)
	if err != nil {
		return err
	}
	if err := p.API.CheckCreate(ctx, job); !errors.Is(err, apierr.ErrAlreadyExists) {
		return err
	}
	return nil
}

// warnOfMovedTags names the images of a Compose service that return although its file need not change.
func warnOfMovedTags(p *planner, present, next api.Object) {
	if !savedobjects.IsService(next) {
		return
	}
	now := projects.PinsOf(savedobjects.TemplateOf(present).Annotations)
	then := projects.PinsOf(savedobjects.TemplateOf(next).Annotations)
	for _, name := range slices.Sorted(maps.Keys(then)) {
		switch pin := then[name]; {
		case cmp.Or(now[name].ID, pin.ID) == pin.ID:
		case pin.Digest != "":
			p.ops.Warn("the next `up` uses the present image of %s, unless the file says `image: %s`", name, pin.Reference(name))
		default:
			p.ops.Warn("the next `up` uses the present image of %s, unless you build or import the former image", name)
		}
	}
}

func warnOfManager(p *planner, obj api.Object) {
	if obj.GetLabels()[projects.ProjectLabel] != "" {
		p.ops.Warn("the next `wherry compose up` applies the Compose file again: make the same change there")
	} else if manager := managerOf(obj); manager != "" {
		p.ops.Warn("%s manages %s, and may undo its restore: make the same change there", manager, p.nameOf(obj))
	}
}

// managerOf returns the tool or the owner that keeps an object as its own source has it, or "".
func managerOf(obj api.Object) string {
	if owner := metav1.GetControllerOf(obj); owner != nil {
		return owner.Kind + " " + owner.Name
	}
	for _, entry := range obj.GetManagedFields() {
		switch entry.Manager {
		case "kustomize-controller", "helm-controller":
			return "Flux"
		case "argocd-controller", "argocd-application-controller":
			return "Argo CD"
		case "helm":
			return "helm"
		}
	}
	return ""
}
