package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

const claimKind = "PersistentVolumeClaim"

// requestTimeout limits the requests for the restores of a namespace.
const requestTimeout = 5 * time.Minute

// dynamicClient returns a client for objects of any kind, without a rate limit.
func dynamicClient(flags *genericclioptions.ConfigFlags) (dynamic.Interface, error) {
	config, err := flags.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	config = rest.CopyConfig(config)
	config.QPS = -1
	return dynamic.NewForConfig(config)
}

// restoreNamespace checks all claims first. Then it creates the namespace, requests the restores, and
// creates the other objects. No pod is created before its claims wait for their data, so the command may be
// killed and repeated.
func (r *restorer) restoreNamespace(ctx context.Context, client dynamic.Interface) error {
	state, err := r.chooseState(ctx, client)
	if err != nil && !errors.Is(err, errAmbiguous) && ctx.Err() == nil {
		r.warnOfTrash(ctx)
	}
	if err != nil {
		return err
	}
	fmt.Fprintln(r.volumes.out, "objects as of", localTime(state.time))
	for _, resource := range state.unserved {
		r.warn(resource + " are left out: install their CustomResourceDefinition, and repeat the command")
	}
	objects := state.objects
	restores, err := r.planAll(ctx, objects)
	if errors.Is(err, errAmbiguous) {
		return fmt.Errorf("%w\nnothing was changed; give --from once for each of these claims", err)
	}
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	if err := r.create(ctx, objects[0]); err != nil {
		return err
	}
	if err := r.requestAll(ctx, restores); err != nil {
		if ctx.Err() != nil { // the restores continue without the command
			return err
		}
		return errors.Join(err, r.withdrawAll(ctx, restores))
	}
	var failed error
	for _, o := range objects[1:] {
		err := r.create(ctx, o)
		if err != nil && ctx.Err() != nil {
			return err
		}
		failed = errors.Join(failed, err)
	}
	failed = errors.Join(failed, restoreOwners(ctx, objects))
	for _, requested := range restores {
		failed = errors.Join(failed, r.await(ctx, requested))
	}
	return failed
}

// planAll checks the restores of all claims that have a recovery point.
func (r *restorer) planAll(ctx context.Context, objects []*backupObject) ([]*restoration, error) {
	if err := r.takeInventory(ctx); err != nil {
		return nil, err
	}
	var restores []*restoration
	var ambiguities error
	unused := slices.DeleteFunc(slices.Clone(r.flags.from), func(name string) bool {
		return strings.HasPrefix(name, objectsUpTo)
	})
	databases := primaries{}
	for _, o := range claimsAmong(objects) {
		c, err := r.listPoints(ctx, o.GetName(), true)
		if err != nil {
			return nil, err
		}
		if c.deleting {
			return nil, r.volumes.ops().ErrDeleting(ctx, c.claim, c.present)
		}
		c.presentLost, err = r.dataLost(ctx, c.present)
		if err != nil {
			return nil, err
		}
		chosen := r.chooseInNamespace(c, o.former.GetUID())
		unused = slices.DeleteFunc(unused, func(name string) bool { return name == chosen.name })
		if databases.clones(o) && !slices.Contains(r.flags.from, chosen.name) {
			if err := r.omitReplica(c, o, databases[databaseOf(o)]); err != nil {
				return nil, err
			}
			continue
		}
		if chosen == (choice{}) {
			databases.record(o, dataWithoutPoint(c))
			if err := r.planWithoutPoint(ctx, c, o); err != nil {
				return nil, err
			}
			continue
		}
		if err := r.checkDatabaseGone(ctx, o, objects); err != nil {
			return nil, err
		}
		planned, err := r.plan(ctx, c, chosen)
		if errors.Is(err, errAmbiguous) {
			databases.record(o, primaryPresent) // nothing changes, and the user need not choose for its replicas yet
			ambiguities = errors.Join(ambiguities, err)
			continue
		}
		if err != nil {
			return nil, err
		}
		if err := r.checkEvictions(ctx, planned.users); err != nil {
			return nil, err
		}
		databases.recordPlan(o, planned)
		restores = append(restores, planned)
	}
	if len(unused) > 0 {
		return nil, fmt.Errorf("--from %s: no claim has this copy, or its claim is given two", unused[0])
	}
	r.warnOfLaterClaims(objects)
	r.warnOfOtherBackups(objects)
	return restores, ambiguities
}

// chooseInNamespace chooses a recovery point for a claim, which had a UID in the backup of the namespace.
func (r *restorer) chooseInNamespace(c *recoveryPoints, former types.UID) choice {
	for _, name := range r.flags.from {
		if _, exists := c.named(name); exists {
			return choice{name: name}
		}
	}
	survived := c.present != nil && c.present.Spec.ClaimRef.UID == former
	switch {
	case r.flags.at != "" && c.newestBackup != nil:
		return choice{name: c.newestBackup.GetGeneration().GetId()}
	case c.presentIsNewer(), survived && c.newestBackup == nil: // also when the command is repeated
		return choice{}
	default:
		return c.chooseNewest()
	}
}

// planWithoutPoint says what becomes of a claim that gets no recovery point. A claim on other storage returns to its
// former volume, if that has been retained.
func (r *restorer) planWithoutPoint(ctx context.Context, c *recoveryPoints, o *backupObject) error {
	if c.presentLost {
		r.warn("claim " + c.claim + " has no backup, and the cluster has lost its data")
		return nil
	}
	if c.present != nil {
		r.warn("claim " + c.claim + " keeps its present data, of which it has no backup")
		return nil
	}
	former := &corev1.PersistentVolumeClaim{}
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(o.former.Object, former); err != nil {
		return fmt.Errorf("read %v from the backup: %w", o, err)
	}
	pv, err := claims.VolumeOf(former, func(name string) (*corev1.PersistentVolume, error) {
		return r.volumes.ops().Volume(ctx, name)
	})
	switch {
	case err != nil && !lacksVolume(err):
		return err
	case err == nil && transfers.IsReleased(pv):
		o.retained = pv
		return unstructured.SetNestedField(o.Object, pv.Name, "spec", "volumeName")
	default:
		r.warn("claim " + c.claim + " has no backup; if it is missing, it gets an empty volume")
		return nil
	}
}

// reserve lets the next claim with its former name have a released volume.
func (r *restorer) reserve(ctx context.Context, released *corev1.PersistentVolume) error {
	_, err := r.volumes.ops().Update(ctx, released.Name, func(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
		if !transfers.SamePlace(pv, released) {
			return nil, fmt.Errorf("volume %s has changed meanwhile: repeat the command", pv.Name)
		}
		pv.Spec.ClaimRef.UID = ""
		return pv, nil
	})
	return err
}

// warnOfTrash names the deleted claims of a namespace whose backup is missing or cannot be read.
func (r *restorer) warnOfTrash(ctx context.Context) {
	gone, _, err := r.volumes.deleted(ctx, r.volumes.namespace)
	if err != nil {
		r.warn("the trash cannot be listed: " + err.Error())
		return
	}
	for i := range gone {
		if _, name := gone[i].Claim(); name != "" {
			r.warn("the cluster still has the deleted claim " + r.describeDeleted(&gone[i]))
		}
	}
}

// describeDeleted names the claim of deleted data, and the command that brings it back.
func (r *restorer) describeDeleted(data *deleted) string {
	_, name := data.Claim()
	d := pointOfDeleted(data, "")
	return fmt.Sprintf("%s, whose data (%s old, %s) are on node %s: `wherry -n %s volume undelete %[1]s` brings it back",
		name, d.age(), size(d.bytes), data.Node, r.volumes.namespace)
}

// warnOfLaterClaims names the deleted claims that the backup of the namespace lacks.
func (r *restorer) warnOfLaterClaims(objects []*backupObject) {
	for i := range r.inventory.deleted {
		d := pointOfDeleted(&r.inventory.deleted[i], "")
		_, name := d.deleted.Claim()
		known := func(o *backupObject) bool {
			if o.GetKind() != claimKind {
				return false
			}
			same := func(other recoveryPoint) bool { return other.deleted == d.deleted }
			return slices.ContainsFunc(r.inventory.pointsOf(o.GetName(), nil, nil).all, same)
		}
		if name != "" && !slices.ContainsFunc(objects, known) {
			r.warn("the backup lacks claim " + r.describeDeleted(d.deleted))
		}
	}
}

// warnOfOtherBackups names the claims that the backup of the namespace lacks, and of which only backups are left.
func (r *restorer) warnOfOtherBackups(objects []*backupObject) {
	seen := map[string]bool{}
	for _, o := range objects {
		if o.GetKind() == claimKind {
			seen[o.GetName()] = true
		}
	}
	for _, s := range r.inventory.series {
		name := s.GetClaim()
		if seen[name] || len(s.GetGenerations()) == 0 {
			continue
		}
		seen[name] = true
		if len(r.inventory.pointsOf(name, nil, nil).ofDeletedClaims()) == 0 {
			r.warn(fmt.Sprintf("this backup of the namespace lacks claim %s, which has backups of its own: "+
				"`wherry -n %s backup restore %[1]s` restores it, and --at selects other objects", name, r.volumes.namespace))
		}
	}
}

// checkEvictions evicts pods in a dry run.
func (r *restorer) checkEvictions(ctx context.Context, pods []*corev1.Pod) error {
	for _, pod := range pods {
		if pod.Spec.NodeName == "" || pod.DeletionTimestamp != nil {
			continue
		}
		err := r.volumes.kube.PolicyV1().Evictions(pod.Namespace).Evict(ctx, &policyv1.Eviction{
			ObjectMeta:    metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name},
			DeleteOptions: &metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}},
		})
		if err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("evict pod %s: %w", pod.Name, err)
		}
	}
	return nil
}

// requestAll requests the restores, and returns when all their claims exist and their pods have been
// evicted. A claim that was created with the other objects could get an empty volume instead.
func (r *restorer) requestAll(ctx context.Context, restores []*restoration) error {
	// The claims of an application belong together, so an interrupt does not stop the requests halfway.
	steady, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
	defer cancel()
	for _, planned := range restores {
		if err := r.request(steady, planned); err != nil {
			return err
		}
	}
	begun := func(t claims.Transfer) bool { return t.State == claims.Restoring }
	for _, requested := range restores {
		err := r.volumes.ops().Follow(ctx, requested.transfer, begun)
		unused := requested.Claim.UID != "" && len(requested.users) == 0
		if errors.Is(err, transfers.ErrGivenUp) && unused { // the claim is as it was, and await says why
			continue
		}
		if err != nil {
			return transferError(ctx, "the restore of claim "+requested.Claim.Name, err)
		}
	}
	return nil
}

// withdrawAll gives up the restores that wait for pods to stop, so that the claims of a running application
// stay at the same moment. A dry run cannot foresee that a disruption budget allows only some of the
// evictions.
func (r *restorer) withdrawAll(ctx context.Context, restores []*restoration) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
	defer cancel()
	var failed error
	for _, requested := range restores {
		if requested.transfer.ID != "" && len(requested.users) > 0 && requested.request.Kind == claims.Restore {
			failed = errors.Join(failed, r.withdraw(ctx, requested))
		}
	}
	return failed
}

// errEnded means that a transfer cannot be withdrawn any more.
var errEnded = errors.New("it has ended")

func (r *restorer) withdraw(ctx context.Context, requested *restoration) error {
	var last claims.Transfer
	giveUp := func(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
		last = claims.TransferOf(pv)
		if last.ID != requested.transfer.ID || !last.Active() {
			return nil, errEnded
		}
		return claims.GiveUp(pv, "another claim of the namespace cannot be restored"), nil
	}
	_, err := r.volumes.ops().Update(ctx, requested.transfer.Volume, giveUp)
	switch {
	case err == nil:
		r.warn("the restore of claim " + requested.Claim.Name + " was withdrawn")
		return nil
	case errors.Is(err, errEnded) && last.State == claims.Failed:
		return nil
	default:
		return fmt.Errorf("withdraw the restore of claim %s: %w", requested.Claim.Name, err)
	}
}

func (r *restorer) create(ctx context.Context, o *backupObject) error {
	if o.omitted {
		return nil
	}
	if o.retained != nil {
		if err := r.reserve(ctx, o.retained); err != nil {
			return fmt.Errorf("%v: %w", o, err)
		}
	}
	err := o.create(ctx)
	if o.created {
		fmt.Fprintln(r.volumes.out, o, "created")
	}
	if o.created && len(o.reassigned) > 0 {
		r.warn(fmt.Sprintf("%v gets new values for %s, because the former are taken", o, strings.Join(o.reassigned, ", ")))
	}
	if err != nil {
		return fmt.Errorf("%v: %w", o, err)
	}
	return nil
}

// restoreOwners gives the objects that were created their former owners. Claims get none: an operator recognizes restored
// data by a claim without an owner, and adopts it.
func restoreOwners(ctx context.Context, objects []*backupObject) error {
	uids := map[types.UID]types.UID{}
	for _, o := range objects {
		uids[o.former.GetUID()] = o.GetUID()
	}
	var failed error
	for _, o := range objects {
		if o.created && o.GetKind() != claimKind {
			failed = errors.Join(failed, o.setOwners(ctx, uids))
		}
	}
	return failed
}
