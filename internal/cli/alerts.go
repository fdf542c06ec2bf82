package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/report"
)

// maxReceiverURL limits a URL that is read from standard input, in bytes.
const maxReceiverURL = 16 << 10

var errNoReceivers = errors.New("there are no receivers: add one with `wherry alerts add URL`")

func alertsCommand(s *session) *cobra.Command {
	root := &cobra.Command{
		Use:   "alerts",
		Short: "Get a message when a problem begins, and when it ends",
		Long: "Manage the receivers of messages about the problems that `wherry status` shows. " +
			"Each receiver is a Secret in kube-system.",
	}
	root.AddCommand(alertsAddCommand(s), alertsListCommand(s), alertsRemoveCommand(s), alertsTestCommand(s))
	return root
}

func alertsAddCommand(s *session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "add URL",
		Short: "Add a receiver",
		Long: "Add a receiver of alerts, or a heartbeat URL that is called every minute while the cluster has a " +
			"leader. With the URL -, it is read from standard input, and stays out of the shell's history.",
		Example: "  wherry alerts add https://ntfy.sh/my-secret-topic\n" +
			"  wherry alerts add 'smtp://me:password@mail.example.com?to=me@example.com'\n" +
			"  wherry alerts add --type heartbeat https://monitor.example.com/ping/1234",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	kind := cmd.Flags().String("type", "",
		"ntfy, slack, discord, webhook, email or heartbeat; default: by the URL, or webhook")
	cmd.RunE = withReceivers(s, func(ctx context.Context, r alertReceivers, args []string) error {
		return r.add(ctx, *kind, args[0])
	})
	return cmd
}

func alertsListCommand(s *session) *cobra.Command {
	return &cobra.Command{
		Use:               "list",
		Aliases:           []string{"ls"},
		Short:             "List the receivers",
		Args:              cobra.NoArgs,
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: withReceivers(s, func(_ context.Context, r alertReceivers, _ []string) error {
			return r.list()
		}),
	}
}

func alertsRemoveCommand(s *session) *cobra.Command {
	return &cobra.Command{
		Use:               "remove NAME",
		Aliases:           []string{"rm"},
		Short:             "Remove a receiver",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: withReceivers(s, func(ctx context.Context, r alertReceivers, args []string) error {
			return r.remove(ctx, args[0])
		}),
	}
}

func alertsTestCommand(s *session) *cobra.Command {
	cmd := &cobra.Command{
		Use:               "test",
		Short:             "Let the cluster send a message to each receiver",
		Args:              cobra.NoArgs,
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	return s.onStatus(cmd, func(ctx context.Context, client wherryv1.StatusClient, _ []string) error {
		resp, err := client.TestAlerts(ctx, &wherryv1.TestAlertsRequest{})
		if err != nil {
			return err
		}
		return showAlertResults(s.Out, resp.GetResults())
	})
}

// showAlertResults prints the error of each receiver, and fails if there is one.
func showAlertResults(w io.Writer, results []*wherryv1.AlertResult) error {
	if len(results) == 0 {
		return errNoReceivers
	}
	var err error
	for _, result := range results {
		fmt.Fprintf(w, "%s: %s\n", result.GetReceiver(), cmp.Or(result.GetError(), "sent"))
		if result.GetError() != "" {
			err = errors.New("not every receiver has got the message")
		}
	}
	return err
}

// alertReceivers lists and changes the Secrets that are receivers of alerts.
type alertReceivers struct {
	genericiooptions.IOStreams
	secrets  typedcorev1.SecretInterface
	existing []corev1.Secret
}

// withReceivers is run for a command that needs the receivers.
func withReceivers(
	s *session, f func(ctx context.Context, r alertReceivers, args []string) error,
) func(*cobra.Command, []string) error {
	return run(func(ctx context.Context, args []string) error {
		kube, err := s.kubeClient()
		if err != nil {
			return err
		}
		secrets := kube.CoreV1().Secrets(metav1.NamespaceSystem)
		list, err := secrets.List(ctx, metav1.ListOptions{LabelSelector: report.ReceiverLabel})
		if err != nil {
			return err
		}
		return f(ctx, alertReceivers{IOStreams: s.IOStreams, secrets: secrets, existing: list.Items}, args)
	})
}

// add creates a receiver unless it exists. It reads the address "-" from standard input.
func (r alertReceivers) add(ctx context.Context, kind, address string) error {
	if address == "-" {
		if _, err := fmt.Fscanln(io.LimitReader(r.In, maxReceiverURL), &address); err != nil {
			return fmt.Errorf("read the URL from standard input: %w", err)
		}
	}
	receiver, err := report.ParseReceiver(kind, address)
	if err != nil {
		return err
	}
	for _, s := range r.existing {
		if string(s.Data[report.URLKey]) == address && s.Labels[report.ReceiverLabel] == receiver.Type {
			fmt.Fprintf(r.Out, "receiver %s unchanged\n", s.Name)
			return nil
		}
	}
	secret := &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{
			GenerateName: "alerts-" + receiver.Type + "-",
			Labels:       map[string]string{report.ReceiverLabel: receiver.Type},
		},
		StringData: map[string]string{report.URLKey: address},
	}
	created, err := r.secrets.Create(ctx, secret, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	fmt.Fprintf(r.Out, "receiver %s added; try it with `wherry alerts test`\n", created.Name)
	return nil
}

// list prints the receivers. Of their URLs it prints only the hosts, since the rest is secret.
func (r alertReceivers) list() error {
	if len(r.existing) == 0 {
		fmt.Fprintln(r.ErrOut, report.Sentence(errNoReceivers.Error()))
		return nil
	}
	w := newTable(r.Out)
	printRow(w, "NAME", "TYPE", "HOST")
	for _, s := range r.existing {
		receiver, err := report.ParseReceiver(s.Labels[report.ReceiverLabel], string(s.Data[report.URLKey]))
		if err != nil {
			printRow(w, s.Name, "<invalid>", err.Error())
			continue
		}
		printRow(w, s.Name, receiver.Type, receiver.URL.Host)
	}
	return w.Flush()
}

// remove deletes a receiver, and never another Secret.
func (r alertReceivers) remove(ctx context.Context, name string) error {
	if !slices.ContainsFunc(r.existing, func(s corev1.Secret) bool { return s.Name == name }) {
		return fmt.Errorf("there is no receiver %q: `wherry alerts list` shows the names", name)
	}
	if err := r.secrets.Delete(ctx, name, metav1.DeleteOptions{}); err != nil {
		return err
	}
	fmt.Fprintf(r.Out, "receiver %s removed\n", name)
	return nil
}
