package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func (c *volumeCommands) volumeList() *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:               "list",
		Aliases:           []string{"ls"},
		Short:             "List claims, where their data are, deleted ones that can be restored, and snapshots",
		Args:              cobra.NoArgs,
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: run(func(ctx context.Context, _ []string) error {
			v, err := c.volumes()
			if err != nil {
				return err
			}
			if all {
				v.namespace = ""
			}
			rows, err := v.list(ctx)
			if err != nil {
				return err
			}
			if len(rows) == 0 {
				fmt.Fprintln(c.ErrOut, "No claims found")
			} else if err := printVolumes(c.Out, rows, c.lastBackups(ctx)); err != nil {
				return err
			}
			snapshots, err := v.snapshotRows(ctx)
			if err != nil {
				fmt.Fprintln(c.ErrOut, "the snapshots are missing here:", err)
			}
			return printSnapshots(c.Out, snapshots)
		}),
	}
	cmd.Flags().BoolVarP(&all, "all-namespaces", "A", false, "list the claims of all namespaces")
	return cmd
}

// volumeRow is a line of `wherry volume list`.
type volumeRow struct{ namespace, claim, node, size, status string }

// printVolumes prints the table. backups is the result of lastBackups.
func printVolumes(out io.Writer, rows []volumeRow, backups map[string]string) error {
	w := tabwriter.NewWriter(out, 0, 8, 3, ' ', 0)
	fmt.Fprintln(w, "NAMESPACE\tCLAIM\tNODE\tSIZE\tBACKUP\tDRILL\tSTATUS")
	for _, r := range rows {
		key := r.namespace + "/" + r.claim
		times := cmp.Or(backups[key], "-\t-")
		delete(backups, key) // a later row with the name is a deleted claim
		fmt.Fprintln(w, strings.Join([]string{r.namespace, r.claim, r.node, r.size, times, r.status}, "\t"))
	}
	return w.Flush()
}

// lastBackups returns the columns BACKUP and DRILL by NAMESPACE/CLAIM. The list is useful without them, so
// an error is only printed.
func (c *volumeCommands) lastBackups(ctx context.Context) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	var list *wherryv1.ListBackupsResponse
	conn, err := c.connect("")
	if err == nil {
		defer conn.Close()
		list, err = wherryv1.NewBackupsClient(conn).ListBackups(ctx, &wherryv1.ListBackupsRequest{})
	}
	if err != nil {
		fmt.Fprintln(c.ErrOut, "the times of backups are missing here:", err)
	}
	columns := map[string]string{}
	for _, s := range list.GetSeries() {
		if s.GetCurrent() {
			key := s.GetNamespace() + "/" + s.GetClaim()
			columns[key] = report.Ago(s.GetLastBackupTime()) + "\t" + report.Ago(s.GetLastDrillTime())
		}
	}
	return columns
}

// list returns the rows of the present and future claims, and then those of the data without a claim.
func (v *volumes) list(ctx context.Context) ([]volumeRow, error) {
	core := v.kube.CoreV1()
	list, err := core.PersistentVolumeClaims(v.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	pvs, err := core.PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	pods, err := core.Pods(v.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	gone, _, err := v.deleted(ctx, v.namespace)
	if err != nil {
		return nil, err
	}
	var rows []volumeRow
	for i := range list.Items {
		rows = append(rows, claimRow(&list.Items[i], pvs.Items, pods.Items))
	}
	rows = append(rows, futureClaimRows(v.namespace, pvs.Items)...)
	for _, d := range gone {
		namespace, name := d.claim()
		rows = append(rows, volumeRow{
			namespace: cmp.Or(namespace, "-"),
			claim:     cmp.Or(name, "-"),
			node:      d.node,
			size:      d.Spec.Capacity.Storage().String(),
			status:    d.status(),
		})
	}
	return rows, nil
}

func claimRow(
	claim *corev1.PersistentVolumeClaim, pvs []corev1.PersistentVolume, pods []corev1.Pod,
) volumeRow {
	row := volumeRow{
		namespace: claim.Namespace,
		claim:     claim.Name,
		node:      "-",
		size:      claim.Spec.Resources.Requests.Storage().String(),
		status:    "no volume yet",
	}
	pv, err := claims.VolumeOf(claim, func(name string) (*corev1.PersistentVolume, error) {
		i := slices.IndexFunc(pvs, func(pv corev1.PersistentVolume) bool { return pv.Name == name })
		if i < 0 {
			return nil, claims.ErrNoVolume
		}
		return &pvs[i], nil
	})
	if err != nil {
		if claims.Bound(claim) {
			row.status = "its volume is lost"
		}
		return row
	}
	row.node = cmp.Or(claims.LocalNode(pv), "-")
	row.size = pv.Spec.Capacity.Storage().String()
	row.status = cmp.Or(claims.Arriving(pv), useOf(claim, pods))
	if from := claims.MovingFrom(pv); from != "" {
		row.status = "moving from " + from
	}
	if r, replicated := claims.ReplicationOf(pv); replicated {
		row.node = strings.Join(r.Nodes(), ",")
		row.status += "; " + replicaStatus(claim, pv, r)
	}
	return row
}

// replicaStatus is the part of the column STATUS about the replicas of a replicated volume.
func replicaStatus(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, r claims.Replication) string {
	c := claims.ReplicatedConditionOf(claim)
	if c != nil && c.Reason == claims.ReplicaWaiting {
		return "waiting, and `wherry status` says why"
	}
	if t := claims.TransferOf(pv); t.State == claims.Syncing {
		return "moving to " + t.To + "; " + replicaState(r)
	}
	pinned := c != nil && c.Reason == claims.ReplicaPinned
	if pinned && r.InSync && !r.Wanted { // the condition can lag behind the record
		return replicaState(r) + "; pinned, so it cannot fail over"
	}
	return replicaState(r)
}

// futureClaimRows returns the rows of the claims that transfers have yet to create, in a namespace or in all.
func futureClaimRows(namespace string, pvs []corev1.PersistentVolume) []volumeRow {
	var rows []volumeRow
	for i := range pvs {
		pv := &pvs[i]
		ref := pv.Spec.ClaimRef
		awaitsClaim := ref != nil && ref.UID == "" && claims.Arriving(pv) != ""
		if !awaitsClaim || !inNamespace(ref.Namespace, namespace) {
			continue
		}
		rows = append(rows, volumeRow{
			namespace: ref.Namespace,
			claim:     ref.Name,
			node:      claims.LocalNode(pv),
			size:      pv.Spec.Capacity.Storage().String(),
			status:    claims.Arriving(pv) + ", as a new claim",
		})
	}
	return rows
}

// status says how long the data stay.
func (d *deleted) status() string {
	if d.retained() {
		return "retained, volume " + d.Name
	}
	until := d.DeletionTimestamp.Add(claims.KeepDeleted).Local().Format(time.DateTime) + ", volume " + d.Name
	switch _, name := d.claim(); {
	case strings.HasSuffix(name, claims.MovedSuffix):
		return "copy from before a move, kept until " + until
	case strings.HasSuffix(name, claims.ReplicaSuffix):
		return "copy of a former secondary, kept until " + until
	default:
		return "deleted, kept until " + until
	}
}

// useOf describes which pods use a claim.
func useOf(claim *corev1.PersistentVolumeClaim, pods []corev1.Pod) string {
	var names []string
	for i := range pods {
		if pods[i].Namespace == claim.Namespace && uses(&pods[i], claim.Name) {
			names = append(names, pods[i].Name)
		}
	}
	if len(names) == 0 {
		return "unused"
	}
	return "used by " + strings.Join(names, ", ")
}

// inNamespace reports whether an object's namespace is the one that is shown, which may be all.
func inNamespace(namespace, shown string) bool {
	return shown == metav1.NamespaceAll || namespace == shown
}
