package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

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
	if err == nil && claims.Replicated(t.Volume) {
		if err := v.awaitSnapshotNode(ctx, snapshot, data.Node); err != nil {
			return err
		}
		t, data, err = v.revertTarget(ctx, name, snapshot) // the wait may have been long
	}
	if err != nil {
		return err
	}
	r, err := v.ops().Submit(ctx, t, claims.Transfer{Kind: claims.Revert, Content: data.Content})
	if err != nil {
		return err
	}
	if err := v.ops().Await(ctx, r); err != nil {
		return transferError(ctx, "the revert of claim "+name, err)
	}
	v.done(t, "reverted to snapshot "+snapshot+" of "+data.Time.Local().Format(time.DateTime))
	return nil
}

// revertTarget checks a revert, and changes nothing.
func (v *volumes) revertTarget(ctx context.Context, name, snapshot string) (transfers.Target, snapshots.Data, error) {
	claim, pv, err := v.ops().Local(ctx, name)
	if err != nil {
		return transfers.Target{}, snapshots.Data{}, err
	}
	data, err := v.snapshotData(ctx, name, snapshot)
	if err != nil {
		return transfers.Target{}, data, err
	}
	t := transfers.Target{Claim: claim, Volume: pv, Node: data.Node, Replaces: hasData(pv)}
	return t, data, errors.Join(t.Accepts(claims.Revert), data.CheckRevert(pv), v.checkUnused(ctx, name))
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
	pods, err := v.ops().Users(ctx, claim)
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
