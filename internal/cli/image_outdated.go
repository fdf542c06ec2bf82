package cli

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/image/imagereport"
	"github.com/wherry-project/wherry/internal/report"
)

func (c *imageCommands) outdated() *cobra.Command {
	var output outputFormat
	var all bool
	cmd := &cobra.Command{
		Use:   "outdated",
		Short: "List the workloads that have newer images",
		Long: "Ask the registries whether the tags of Compose services, Deployments, StatefulSets, DaemonSets and CronJobs " +
			"have moved, or have newer versions of the same pattern. The nodes ask, with each workload's pull secrets, and pull nothing.",
		Args: cobra.NoArgs,
		PreRunE: func(*cobra.Command, []string) error {
			if len(c.nodes) > 0 {
				return errors.New("--node does not apply: each workload's own nodes ask; choose workloads with -n or -A")
			}
			return output.validate()
		},
		RunE: run(func(ctx context.Context, _ []string) error {
			namespace, _, err := c.flags.ToRawKubeConfigLoader().Namespace()
			if err != nil {
				return err
			}
			if all {
				namespace = ""
			}
			conn, err := c.connect(c.address)
			if err != nil {
				return err
			}
			defer conn.Close()
			return c.showOutdated(ctx, wherryv1.NewStatusClient(conn), namespace, output)
		}),
	}
	output.addFlag(cmd)
	cmd.Flags().BoolVarP(&all, "all-namespaces", "A", false, "look at all namespaces")
	return cmd
}

// showOutdated checks the workloads of a namespace, or of all, and prints the result.
func (c *console) showOutdated(ctx context.Context, client wherryv1.StatusClient, namespace string, output outputFormat) error {
	result, err := c.checkImages(ctx, client, namespace)
	if err != nil {
		return err
	}
	c.warnAll(result.GetWarnings())
	if output.isJSON() {
		return c.printJSON(append([]*wherryv1.ImageUpdate{}, result.GetUpdates()...))
	}
	var outdated []*wherryv1.ImageUpdate
	for _, u := range result.GetUpdates() {
		if u.GetFailure() != "" {
			fmt.Fprintf(c.ErrOut, "Warning: %s is not fully checked: %s\n", containerOf(u), u.GetFailure())
		}
		if imagereport.Newer(u) != "" {
			outdated = append(outdated, u)
		}
	}
	if len(outdated) == 0 {
		fmt.Fprintf(c.ErrOut, "No newer images found for %s\n", report.Count(result.GetTotal(), "workload"))
		return nil
	}
	return printOutdated(c.Out, outdated)
}

// checkImages shows the progress of a check, and returns its last response.
func (c *console) checkImages(ctx context.Context, client wherryv1.StatusClient, namespace string) (*wherryv1.CheckImagesResponse, error) {
	shown := c.transfer("Asking the registries")
	defer shown.Done()
	stream, err := client.CheckImages(ctx, &wherryv1.CheckImagesRequest{Namespace: namespace})
	if err != nil {
		return nil, err
	}
	var last *wherryv1.CheckImagesResponse
	for {
		next, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return last, nil
		}
		if err != nil {
			return nil, err
		}
		last = next
		shown.Set(fmt.Sprintf("%d of %s", last.GetDone(), report.Count(last.GetTotal(), "workload")))
	}
}

func containerOf(u *wherryv1.ImageUpdate) string {
	return "container " + u.GetContainer() + " of " + report.Name(u.GetWorkload())
}

// printOutdated prints a table, and below it why automatic updates are held.
func printOutdated(out io.Writer, updates []*wherryv1.ImageUpdate) error {
	w := newTable(out)
	fmt.Fprintln(w, "WORKLOAD\tCONTAINER\tIMAGE\tNEWER\tUPDATE")
	for _, u := range updates {
		printRow(w, report.Name(u.GetWorkload()), u.GetContainer(), imagereport.Image(u), imagereport.Newer(u), imagereport.Handling(u))
	}
	if err := w.Flush(); err != nil {
		return err
	}
	for _, u := range updates {
		if u.GetHeld() != "" {
			fmt.Fprintf(out, "\nWherry does not update %s: %s.\n", containerOf(u), u.GetHeld())
		}
	}
	return nil
}
