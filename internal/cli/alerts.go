package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"text/tabwriter"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api/report"
)

// alertCommands holds what the commands below `wherry alerts` share.
type alertCommands struct{ *session }

func alertsCommand(s *session) *cobra.Command {
	c := &alertCommands{session: s}
	root := &cobra.Command{
		Use: "alerts", Short: "Get a message when a problem begins, and when it ends",
		Long: "Manage the receivers of messages about the problems that `wherry status` shows. Each receiver is a Secret in kube-system.",
	}
	root.AddCommand(c.alertsAdd(), c.alertsList(), c.alertsRemove(), c.alertsTest())
	return root
}

// onReceivers is run for a command that needs the Secrets of the receivers.
func (c *alertCommands) onReceivers(
	f func(context.Context, typedcorev1.SecretInterface, []corev1.Secret, []string) error,
) func(*cobra.Command, []string) error {
	return run(func(ctx context.Context, args []string) error {
		kube, err := c.kubeClient()
		if err != nil {
			return err
		}
		secrets := kube.CoreV1().Secrets(metav1.NamespaceSystem)
		list, err := secrets.List(ctx, metav1.ListOptions{LabelSelector: report.ReceiverLabel})
		if err != nil {
			return err
		}
		return f(ctx, secrets, list.Items, args)
	})
}

func (c *alertCommands) alertsAdd() *cobra.Command {
	cmd := &cobra.Command{
		Use: "add URL", Short: "Add a receiver", Args: cobra.ExactArgs(1), ValidArgsFunction: cobra.NoFileCompletions,
		Long: "Add a receiver of alerts, or a heartbeat URL that is called every minute while the cluster has a leader. " +
			"With the URL -, it is read from standard input, and stays out of the shell's history.",
		Example: "  wherry alerts add https://ntfy.sh/my-secret-topic\n" +
			"  wherry alerts add 'smtp://me:password@mail.example.com?to=me@example.com'\n" +
			"  wherry alerts add --type heartbeat https://monitor.example.com/ping/1234",
	}
	kind := cmd.Flags().String("type", "", "ntfy, slack, discord, webhook, email or heartbeat; default: by the URL, or webhook")
	cmd.RunE = c.onReceivers(func(ctx context.Context, secrets typedcorev1.SecretInterface, have []corev1.Secret, args []string) error {
		address := args[0]
		if address == "-" {
			if _, err := fmt.Fscanln(io.LimitReader(c.In, 16<<10), &address); err != nil {
				return fmt.Errorf("read the URL from standard input: %w", err)
			}
		}
		r, err := report.ParseReceiver(*kind, address)
		if err != nil {
			return err
		}
		for _, s := range have {
			if string(s.Data[report.URLKey]) == address && s.Labels[report.ReceiverLabel] == r.Type {
				fmt.Fprintf(c.Out, "receiver %s unchanged\n", s.Name)
				return nil
			}
		}
		s, err := secrets.Create(ctx, &corev1.Secret{StringData: map[string]string{report.URLKey: address}, ObjectMeta: metav1.ObjectMeta{
			GenerateName: "alerts-" + r.Type + "-", Labels: map[string]string{report.ReceiverLabel: r.Type}}}, metav1.CreateOptions{})
		if err == nil {
			fmt.Fprintf(c.Out, "receiver %s added; try it with `wherry alerts test`\n", s.Name)
		}
		return err
	})
	return cmd
}

var errNoReceivers = errors.New("there are no receivers: add one with `wherry alerts add URL`")

func (c *alertCommands) alertsList() *cobra.Command {
	return &cobra.Command{
		Use: "list", Aliases: []string{"ls"}, Short: "List the receivers", Args: cobra.NoArgs, ValidArgsFunction: cobra.NoFileCompletions,
		RunE: c.onReceivers(func(_ context.Context, _ typedcorev1.SecretInterface, have []corev1.Secret, _ []string) error {
			if len(have) == 0 {
				fmt.Fprintln(c.ErrOut, report.Sentence(errNoReceivers.Error()))
				return nil
			}
			w := tabwriter.NewWriter(c.Out, 0, 8, 3, ' ', 0)
			printRow(w, "NAME", "TYPE", "HOST")
			for _, s := range have {
				if r, err := report.ParseReceiver(s.Labels[report.ReceiverLabel], string(s.Data[report.URLKey])); err != nil {
					printRow(w, s.Name, "<invalid>", err.Error())
				} else {
					printRow(w, s.Name, r.Type, r.URL.Host)
				}
			}
			return w.Flush()
		}),
	}
}

func (c *alertCommands) alertsRemove() *cobra.Command {
	return &cobra.Command{
		Use: "remove NAME", Aliases: []string{"rm"}, Short: "Remove a receiver", Args: cobra.ExactArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: c.onReceivers(func(ctx context.Context, secrets typedcorev1.SecretInterface, have []corev1.Secret, args []string) error {
			if !slices.ContainsFunc(have, func(s corev1.Secret) bool { return s.Name == args[0] }) {
				return fmt.Errorf("there is no receiver %q: `wherry alerts list` shows the names", args[0])
			}
			err := secrets.Delete(ctx, args[0], metav1.DeleteOptions{})
			if err == nil {
				fmt.Fprintf(c.Out, "receiver %s removed\n", args[0])
			}
			return err
		}),
	}
}

func (c *alertCommands) alertsTest() *cobra.Command {
	cmd := &cobra.Command{
		Use: "test", Short: "Let the cluster send a message to each receiver", Args: cobra.NoArgs,
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	return c.onStatus(cmd, func(ctx context.Context, client wherryv1.StatusClient, _ []string) error {
		resp, err := client.TestAlerts(ctx, &wherryv1.TestAlertsRequest{})
		if err == nil && len(resp.GetResults()) == 0 {
			return errNoReceivers
		}
		for _, name := range slices.Sorted(maps.Keys(resp.GetResults())) {
			failure := resp.GetResults()[name]
			if fmt.Fprintf(c.Out, "%s: %s\n", name, cmp.Or(failure, "sent")); failure != "" {
				err = errors.New("not every receiver has got the message")
			}
		}
		return err
	})
}
