package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/claims"
)

// lookEvery is the interval at which a command checks whether a volume has moved.
const lookEvery = time.Second

func (c *volumeCommands) volumeMove() *cobra.Command {
	var evict bool
	var timeout time.Duration
	cmd := &cobra.Command{
		Use: "move CLAIM NODE", Short: "Move the data of a claim to another node", Args: cobra.ExactArgs(2),
		Long: "Move the data of a claim to another node. From then on, pods that use the claim are placed there. " +
			"They wait until the data have arrived.\n\n" +
			"No pod may use the claim during the move: stop its pods, or let --evict replace them. The former node keeps its copy until " +
			"the new one is complete, so a failure of a node or of the control plane only delays the move. " +
			"The move continues when the command is interrupted; moving the claim back to its former node cancels it.",
		Example: "  wherry volume move data n2\n\n  # The StatefulSet db starts the pod again on n2\n" +
			"  wherry volume move data-db-0 n2 --evict",
		ValidArgsFunction: c.complete(claimsResource, nodesResource),
		RunE: run(func(ctx context.Context, args []string) error {
			if timeout <= 0 {
				return fmt.Errorf("--timeout must be a duration such as 1h, not %v", timeout)
			}
			v, err := c.volumes()
			if err != nil {
				return err
			}
			if err := v.move(ctx, args[0], args[1], evict, timeout); err != nil {
				return err
			}
			_, err = fmt.Fprintf(c.Out, "claim %s/%s is on node %s\n", v.namespace, args[0], args[1])
			return err
		}),
	}
	cmd.Flags().BoolVar(&evict, "evict", false,
		"evict the pods that use the claim, so that their controllers start them again on the new node")
	cmd.Flags().DurationVar(&timeout, "timeout", 24*time.Hour, "how long the command waits for the end of the move")
	return cmd
}

// move moves a claim in the current namespace to a node, and waits up to timeout for the data to arrive.
func (v *volumes) move(ctx context.Context, name, to string, evict bool, timeout time.Duration) error {
	claim, pv, err := v.local(ctx, v.namespace, name)
	if err != nil {
		return err
	}
	if claims.ForPod(claim) {
		return fmt.Errorf("claim %s belongs to an ephemeral volume, which ends with its pod: delete the pod instead", name)
	}
	if claims.LocalNode(pv) == to && pv.Annotations[claims.MovedFrom] == "" {
		return fmt.Errorf("claim %s is on node %s already", name, to)
	}
	pods, err := v.users(ctx, v.namespace, name)
	if err != nil {
		return err
	}
	if err := movable(name, pods, evict); err != nil {
		return err
	}
	if home := claims.Home(pv); home != to { // otherwise the data are already there, and this cancels an earlier move
		if _, err := v.place(ctx, to, "", pv.Spec.Capacity.Storage().Value()); err != nil {
			return err
		}
		lost, err := v.lost(ctx, home)
		if err != nil {
			return err
		}
		if metav1.HasAnnotation(pv.ObjectMeta, claims.HasData) && (lost || apierrors.IsNotFound(v.look(ctx, home, pv.Name))) {
			fmt.Fprintf(v.errOut, "node %s does not have the data of claim %s: the move uses the copy on node %s, which may be older\n",
				home, name, to)
		}
	}
	if err := v.update(ctx, pv.Name, func(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
		return claims.Moved(pv, to)
	}); err != nil {
		return err
	}
	began := metav1.Now()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for said := ""; ; {
		done, problem, err := v.moved(ctx, name, pv.Name, to, evict, began)
		if done || err != nil && ctx.Err() == nil {
			return err
		}
		if problem != "" && problem != said && ctx.Err() == nil {
			fmt.Fprintf(v.errOut, "%s; trying again\n", problem)
			said = problem
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("the move of claim %s continues without this command: "+
				"`wherry volume list` shows it, and `wherry volume move %[1]s %s` cancels it: %w",
				name, claims.Home(pv), context.Cause(ctx))
		case <-time.After(lookEvery):
		}
	}
}

// moved reports whether a volume has moved to a node, or what delays it. If evict is set, it first evicts pods from other nodes.
func (v *volumes) moved(
	ctx context.Context, claim, volume, to string, evict bool, began metav1.Time,
) (done bool, problem string, err error) {
	if evict {
		if err := v.evictFrom(ctx, claim, to); err != nil {
			return false, err.Error(), nil
		}
	}
	pv, err := v.kube.CoreV1().PersistentVolumes().Get(ctx, volume, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return false, "", err
	case err != nil:
		return false, err.Error(), nil
	case claims.LocalNode(pv) != to:
		return false, "", fmt.Errorf("the move to node %s was cancelled: claim %s is on node %s", to, claim, claims.LocalNode(pv))
	case pv.Annotations[claims.MovedFrom] == "":
		return true, "", nil
	}
	return false, v.problem(ctx, pv, began), nil
}

// movable returns an error if pods use a claim, unless they can be evicted.
func movable(claim string, pods []corev1.Pod, evict bool) error {
	var names []string
	for i := range pods {
		names = append(names, pods[i].Name)
		if evict && metav1.GetControllerOf(&pods[i]) == nil {
			return fmt.Errorf("pod %s uses claim %s, and has no controller that would start it again: delete it yourself",
				pods[i].Name, claim)
		}
	}
	if len(names) > 0 && !evict {
		return fmt.Errorf("claim %s is in use by %s: stop the pods first, or use --evict if their controllers may start them again",
			claim, strings.Join(names, ", "))
	}
	return nil
}

// evictFrom evicts the pods that use a claim, except on the node to, which may be "".
func (v *volumes) evictFrom(ctx context.Context, claim, to string) error {
	pods, err := v.users(ctx, v.namespace, claim)
	if err != nil {
		return err
	}
	for i := range pods {
		p := &pods[i]
		if p.Spec.NodeName == "" || p.Spec.NodeName == to || p.DeletionTimestamp != nil {
			continue
		}
		err := v.kube.PolicyV1().Evictions(p.Namespace).Evict(ctx, &policyv1.Eviction{
			ObjectMeta:    metav1.ObjectMeta{Namespace: p.Namespace, Name: p.Name},
			DeleteOptions: metav1.NewPreconditionDeleteOptions(string(p.UID)),
		})
		if err == nil {
			fmt.Fprintf(v.errOut, "pod %s evicted\n", p.Name)
		} else if !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) { // a PodDisruptionBudget, for example
			return fmt.Errorf("evict pod %s: %w", p.Name, err)
		}
	}
	return nil
}

// problem returns the latest reason why a volume could not be copied since a time, or "".
func (v *volumes) problem(ctx context.Context, pv *corev1.PersistentVolume, since metav1.Time) string {
	events, err := v.kube.CoreV1().Events("").List(ctx,
		metav1.ListOptions{FieldSelector: "reason=VolumeMoveFailed,involvedObject.uid=" + string(pv.UID)})
	if err != nil {
		return ""
	}
	latest := corev1.Event{}
	for _, e := range events.Items {
		if !e.LastTimestamp.Before(&since) && !e.LastTimestamp.Before(&latest.LastTimestamp) {
			latest = e
		}
	}
	return latest.Message
}
