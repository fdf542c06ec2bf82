package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/report"
)

func (c *volumeCommands) volumeList() *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use: "list", Aliases: []string{"ls"}, Short: "List claims, where their data are, and deleted ones that can be restored",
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
				return nil
			}
			w := tabwriter.NewWriter(c.Out, 0, 8, 3, ' ', 0)
			backups := c.lastBackups(ctx)
			fmt.Fprintln(w, "NAMESPACE\tCLAIM\tNODE\tSIZE\tBACKUP\tDRILL\tSTATUS")
			for _, r := range rows {
				fmt.Fprintf(w, "%s\t%s\t%s\n", strings.Join(r[:4], "\t"), cmp.Or(backups[r[0]+"/"+r[1]], "-\t-"), r[4])
				delete(backups, r[0]+"/"+r[1]) // a later row with the name is a deleted claim
			}
			return w.Flush()
		}),
	}
	cmd.Flags().BoolVarP(&all, "all-namespaces", "A", false, "list the claims of all namespaces")
	return cmd
}

// lastBackups returns the columns BACKUP and DRILL by NAMESPACE/CLAIM. The list is useful without them, so an error is only printed.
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
			columns[s.GetNamespace()+"/"+s.GetClaim()] = report.Ago(s.GetLastBackup()) + "\t" + report.Ago(s.GetLastDrill())
		}
	}
	return columns
}

// list returns the rows of the table: namespace, claim, node, size and status.
func (v *volumes) list(ctx context.Context) ([][5]string, error) {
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
	var rows [][5]string
	for i := range list.Items {
		claim := &list.Items[i]
		row := [5]string{claim.Namespace, claim.Name, "-", claim.Spec.Resources.Requests.Storage().String(), useOf(claim, pods.Items)}
		if at := slices.IndexFunc(pvs.Items, func(pv corev1.PersistentVolume) bool { return pv.Name == claim.Spec.VolumeName }); at >= 0 {
			pv := &pvs.Items[at]
			row[3] = pv.Spec.Capacity.Storage().String()
			if host := claims.LocalNode(pv); host != "" {
				row[2] = host
			}
			if from := pv.Annotations[claims.MovedFrom]; from != "" {
				row[4] = "moving from " + from
			} else if state := claims.Arriving(pv); state != "" {
				row[4] = state
			}
		}
		rows = append(rows, row)
	}
	for _, d := range gone {
		ns, name := d.claim()
		rows = append(rows, [5]string{cmp.Or(ns, "-"), cmp.Or(name, "-"), d.node, d.Spec.Capacity.Storage().String(), d.status()})
	}
	return rows, nil
}

// status says how long the data stay.
func (d *deleted) status() string {
	if d.retained() {
		return "retained, volume " + d.Name
	}
	until := d.DeletionTimestamp.Add(claims.KeepDeleted).Local().Format(time.DateTime) + ", volume " + d.Name
	if _, name := d.claim(); strings.HasSuffix(name, claims.MovedSuffix) {
		return "copy from before a move, kept until " + until
	}
	return "deleted, kept until " + until
}

// useOf describes which pods use a claim.
func useOf(claim *corev1.PersistentVolumeClaim, pods []corev1.Pod) string {
	var names []string
	for i := range pods {
		if pods[i].Namespace == claim.Namespace && uses(&pods[i], claim.Name) {
			names = append(names, pods[i].Name)
		}
	}
	switch {
	case !claims.Bound(claim):
		return "no volume yet"
	case len(names) > 0:
		return "used by " + strings.Join(names, ", ")
	}
	return "unused"
}
