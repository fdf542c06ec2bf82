package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

const (
	// installTimeout limits the wait for the definitions of snapshots.
	installTimeout = 5 * time.Minute
	// snapshotRetries is for how many looks in a row a snapshot may have a problem. The cluster repeats a failed call to a node.
	snapshotRetries = 20
)

func (c *volumeCommands) volumeSnapshot() *cobra.Command {
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "snapshot CLAIM [NAME]",
		Short: "Take a snapshot of a claim",
		Args:  cobra.RangeArgs(1, 2),
		Long: "Create a VolumeSnapshot of a claim, and wait until it is ready. Its default name has the claim's name and the time. " +
			"The first snapshot makes the cluster install the definitions of VolumeSnapshots.\n\n" +
			"The snapshot is crash-consistent, also while pods use the claim. It is on the disk of the claim's node, so it is " +
			"no backup. `wherry volume revert` returns to it, and `wherry delete volumesnapshot` removes it. " +
			"If it cannot be taken, the command says why, and leaves no snapshot behind.",
		Example:           "  wherry volume snapshot data-db-0 before-upgrade",
		ValidArgsFunction: c.complete(claimsResource),
		RunE: run(func(ctx context.Context, args []string) error {
			if timeout <= 0 {
				return fmt.Errorf("--timeout must be a duration such as 1h, not %v", timeout)
			}
			v, err := c.volumes()
			if err != nil {
				return err
			}
			name := snapshotName(args[0], time.Now())
			if len(args) > 1 {
				name = args[1]
			}
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			p := c.transfer("taking snapshot " + name)
			defer p.Done()
			return v.snapshot(ctx, args[0], name, p)
		}),
	}
	cmd.Flags().DurationVar(&timeout, "timeout", 24*time.Hour, "how long the command waits for the snapshot")
	return cmd
}

// snapshotName returns the default name of a snapshot.
func snapshotName(claim string, now time.Time) string {
	suffix := now.Format("-20060102-150405")
	return strings.TrimRight(claim[:min(len(claim), validation.DNS1123SubdomainMaxLength-len(suffix))], ".") + suffix
}

// snapshotAPI adds the path of a resource to a request. An empty namespace stands for all, or for none.
func snapshotAPI(r *rest.Request, resource, namespace string) *rest.Request {
	plural, _, _ := strings.Cut(resource, ".")
	return r.AbsPath("/apis", snapshots.APIVersion).NamespaceIfScoped(namespace, namespace != "").Resource(plural).
		SetHeader("Accept", "application/json").SetHeader("Content-Type", "application/json")
}

// fetchJSON sends a request, and decodes the answer.
func fetchJSON[T any](ctx context.Context, r *rest.Request) (*T, error) {
	result := r.Do(ctx)
	if err := result.Error(); err != nil {
		return nil, err
	}
	body, err := result.Raw()
	if err != nil {
		return nil, err
	}
	var answer T
	return &answer, json.Unmarshal(body, &answer)
}

func (v *volumes) raw() rest.Interface { return v.kube.Discovery().RESTClient() }

func (v *volumes) getSnapshot(ctx context.Context, name string) (*snapshots.Snapshot, error) {
	return fetchJSON[snapshots.Snapshot](ctx, snapshotAPI(v.raw().Get(), snapshots.Resource, v.namespace).Name(name))
}

// snapshot takes a snapshot of a claim. It needs only the rights of the role edit.
func (v *volumes) snapshot(ctx context.Context, claimName, name string, p *progress) error {
	if problems := validation.IsDNS1123Subdomain(name); len(problems) > 0 {
		return fmt.Errorf("invalid name %q: %s", name, problems[0])
	}
	claim, _, err := v.local(ctx, claimName)
	volumeIsHidden := claim != nil && apierrors.IsForbidden(err) // the controller checks the volume too
	if err != nil && !volumeIsHidden {
		return err
	}
	if err := v.defineSnapshots(ctx, claim, p); err != nil {
		return err
	}
	body, err := json.Marshal(snapshots.New(v.namespace, name, claimName))
	if err != nil {
		return err
	}
	snap, err := fetchJSON[snapshots.Snapshot](ctx, snapshotAPI(v.raw().Post(), snapshots.Resource, v.namespace).Body(body))
	if apierrors.IsAlreadyExists(err) {
		return fmt.Errorf("snapshot %s exists: choose another name, or run `wherry -n %s delete volumesnapshot %[1]s`", name, v.namespace)
	}
	if err == nil {
		err = v.awaitSnapshot(ctx, snap, p)
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(v.out, "snapshot %s/%s is ready; `wherry -n %[1]s volume revert %[3]s %[2]s` returns to it\n", v.namespace, name, claimName)
	return nil
}

// defineSnapshots has the cluster install the definitions, if they are missing.
func (v *volumes) defineSnapshots(ctx context.Context, claim *corev1.PersistentVolumeClaim, p *progress) (err error) {
	look := func(ctx context.Context) error {
		return snapshotAPI(v.raw().Get(), snapshots.Resource, v.namespace).Param("limit", "1").Do(ctx).Error()
	}
	if err := look(ctx); !apierrors.IsNotFound(err) {
		return err
	}
	const remedy = "remove the setting volume-snapshots from the ConfigMap kube-system/wherry, or install the definitions by hand"
	config, unread := v.kube.CoreV1().ConfigMaps(settings.Key.Namespace).Get(ctx, settings.Key.Name, metav1.GetOptions{})
	if unread == nil && settings.Of(config).VolumeSnapshots == settings.SnapshotsOff {
		return errors.New("the cluster may not install the definitions of VolumeSnapshots: " + remedy)
	}
	if err := v.markClaim(ctx, claim.Name, `"true"`); err != nil {
		return err
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), reportTimeout)
		defer cancel()
		err = errors.Join(err, v.markClaim(ctx, claim.Name, "null"))
	}()
	p.Set("waiting for the definitions of VolumeSnapshots, unless the setting volume-snapshots forbids them")
	defer p.Set("")
	ctx, cancel := context.WithTimeout(ctx, installTimeout)
	defer cancel()
	for wake.Sleep(ctx, followInterval) {
		if err := look(ctx); !apierrors.IsNotFound(err) && ctx.Err() == nil {
			return err
		}
	}
	return fmt.Errorf("the cluster has not installed the definitions of VolumeSnapshots (%w): an administrator may have to %s",
		ctx.Err(), remedy)
}

// markClaim sets the annotation snapshots.Wanted of a claim to a JSON value.
func (v *volumes) markClaim(ctx context.Context, claim, value string) error {
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%s}}}`, snapshots.Wanted, value)
	_, err := v.kube.CoreV1().PersistentVolumeClaims(v.namespace).Patch(ctx, claim, types.MergePatchType, patch, metav1.PatchOptions{})
	return err
}

// awaitSnapshot waits until a snapshot is ready. It deletes a snapshot that fails, which might otherwise be taken much later.
func (v *volumes) awaitSnapshot(ctx context.Context, created *snapshots.Snapshot, p *progress) error {
	for failures := 0; ; wake.Sleep(ctx, followInterval) {
		snap, err := v.getSnapshot(ctx, created.Name)
		switch {
		case ctx.Err() != nil:
			return fmt.Errorf("snapshot %s is taken without this command, and `wherry volume list` shows it: %w",
				created.Name, context.Cause(ctx))
		case apierrors.IsNotFound(err), err == nil && snap.UID != created.UID, err == nil && snap.DeletionTimestamp != nil:
			return fmt.Errorf("snapshot %s was deleted meanwhile", created.Name)
		case err != nil:
			p.Set(err.Error())
		case snapshots.Ready(snap):
			return nil
		case snapshots.Problem(snap) == "":
			failures = 0
			p.Set("")
		case failures < snapshotRetries:
			failures++
			p.Set(snapshots.Problem(snap))
		default:
			failure := fmt.Errorf("no snapshot of claim %s was taken: %s", snapshots.ClaimOf(snap), snapshots.Problem(snap))
			body := fmt.Appendf(nil, `{"preconditions":{"uid":%q}}`, snap.UID)
			request := snapshotAPI(v.raw().Delete(), snapshots.Resource, v.namespace).Name(snap.Name).Body(body)
			return errors.Join(failure, request.Do(ctx).Error())
		}
	}
}

func (c *volumeCommands) volumeRevert() *cobra.Command {
	return &cobra.Command{
		Use:   "revert CLAIM SNAPSHOT",
		Short: "Give a claim the data of its snapshot",
		Args:  cobra.ExactArgs(2),
		Long: "Replace the data of a claim by those of one of its snapshots. No pod may use the claim: stop its pods first. " +
			"Pods that start meanwhile wait for the end.\n\n" +
			"The replaced data go to the trash, as CLAIM" + claims.ReplacedSuffix + ", from where `wherry volume undelete` can put them " +
			"back for seven days. The snapshot stays. The revert continues when the command is interrupted; if it fails, the claim " +
			"keeps its data.\n\n" +
			"A snapshot stays on the node that took it. For a replicated claim, that node becomes the primary first. While that " +
			"node is away, the command waits and changes nothing.",
		Example: "  wherry scale statefulset db --replicas 0\n  wherry wait pod/db-0 --for delete\n" +
			"  wherry volume revert data-db-0 before-upgrade\n  wherry scale statefulset db --replicas 1",
		ValidArgsFunction: c.complete(claimsResource, snapshots.Resource),
		RunE: run(func(ctx context.Context, args []string) error {
			v, err := c.volumes()
			if err != nil {
				return err
			}
			defer c.transfer("reverting claim " + args[0]).Done()
			return v.revert(ctx, args[0], args[1])
		}),
	}
}

// revert replaces the data of a claim by those of a snapshot.
func (v *volumes) revert(ctx context.Context, name, snapshot string) error {
	t, data, err := v.revertTarget(ctx, name, snapshot)
	if err == nil && claims.Replicated(t.volume) {
		if err := v.awaitSnapshotNode(ctx, snapshot, data.Node); err != nil {
			return err
		}
		t, data, err = v.revertTarget(ctx, name, snapshot) // the wait may have been long
	}
	if err != nil {
		return err
	}
	r, err := v.submit(ctx, t, claims.Transfer{Kind: claims.Revert, Content: data.Content})
	if err != nil {
		return err
	}
	if err := v.await(ctx, r); err != nil {
		return transferError(ctx, "the revert of claim "+name, err)
	}
	v.done(t, "reverted to snapshot "+snapshot+" of "+data.Time.Local().Format(time.DateTime))
	return nil
}

// revertTarget checks a revert, and changes nothing.
func (v *volumes) revertTarget(ctx context.Context, name, snapshot string) (target, snapshots.Data, error) {
	claim, pv, err := v.local(ctx, name)
	if err != nil {
		return target{}, snapshots.Data{}, err
	}
	data, err := v.snapshotData(ctx, name, snapshot)
	if err != nil {
		return target{}, data, err
	}
	t := target{claim: claim, volume: pv, node: data.Node, replaces: hasData(pv)}
	return t, data, errors.Join(t.accepts(claims.Revert), data.CheckRevert(pv), v.checkUnused(ctx, name))
}

// awaitSnapshotNode waits until the node of a snapshot is ready.
func (v *volumes) awaitSnapshotNode(ctx context.Context, snapshot, name string) error {
	for said := false; ; said = true {
		node, err := v.kube.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return fmt.Errorf("the revert has not begun, because snapshot %s is on node %s: %w", snapshot, name, err)
		}
		if placement.NodeReady(node) {
			return nil
		}
		if !said {
			fmt.Fprintf(v.errOut, "snapshot %s is on node %s, which is not ready: the revert waits for that node\n", snapshot, name)
		}
		wake.Sleep(ctx, time.Second) // the next request fails if ctx has ended
	}
}

// checkUnused returns an error if pods use a claim.
func (v *volumes) checkUnused(ctx context.Context, claim string) error {
	pods, err := v.users(ctx, claim)
	if err != nil || len(pods) == 0 {
		return err
	}
	return fmt.Errorf("claim %s is in use by pod %s: stop its pods first, for example with `wherry -n %s scale KIND/NAME --replicas 0`, "+
		"and wait until they are gone", claim, pods[0].Name, v.namespace)
}

// snapshotData returns the data of a snapshot of a claim.
func (v *volumes) snapshotData(ctx context.Context, claim, name string) (snapshots.Data, error) {
	missing := fmt.Errorf("namespace %s has no snapshot %s: a claim can return only to a snapshot of its own namespace, "+
		"and `wherry -n %[1]s volume list` shows these", v.namespace, name)
	if len(validation.IsDNS1123Subdomain(name)) > 0 {
		return snapshots.Data{}, missing
	}
	snap, err := v.getSnapshot(ctx, name)
	switch {
	case apierrors.IsNotFound(err):
		return snapshots.Data{}, missing
	case err != nil:
		return snapshots.Data{}, err
	case snap.DeletionTimestamp != nil:
		return snapshots.Data{}, fmt.Errorf("snapshot %s is being deleted: choose another snapshot", name)
	case snapshots.ClaimOf(snap) != "" && snapshots.ClaimOf(snap) != claim:
		return snapshots.Data{}, fmt.Errorf("snapshot %s is of claim %s, not of %s: choose another snapshot, or restore it into a "+
			"new claim by spec.dataSource", name, snapshots.ClaimOf(snap), claim)
	}
	content, err := fetchJSON[snapshots.Content](ctx,
		snapshotAPI(v.raw().Get(), snapshots.ContentResource, "").Name(snapshots.ContentName(snap)))
	if err != nil && !apierrors.IsNotFound(err) {
		return snapshots.Data{}, err
	}
	return snapshots.DataOf(snap, content)
}
