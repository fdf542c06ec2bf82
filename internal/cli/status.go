package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"k8s.io/client-go/tools/clientcmd"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/dialerr"
	"github.com/wherry-project/wherry/internal/image/imagereport"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

// statusTimeout limits a question about problems, unless --request-timeout is set.
const statusTimeout = 30 * time.Second

// statusCall is the body of a command that calls the Status service.
type statusCall func(ctx context.Context, client wherryv1.StatusClient, args []string) error

// onStatus completes a command that calls the Status service.
func (s *session) onStatus(cmd *cobra.Command, call statusCall) *cobra.Command {
	return s.onConnection(cmd, func(ctx context.Context, conn *grpc.ClientConn, args []string) error {
		return call(ctx, wherryv1.NewStatusClient(conn), args)
	})
}

// onConnection completes a command that calls gRPC services.
func (s *session) onConnection(cmd *cobra.Command, call func(context.Context, *grpc.ClientConn, []string) error) *cobra.Command {
	var address string
	grpcAddressFlag(cmd.Flags(), &address)
	cmd.RunE = run(func(ctx context.Context, args []string) error {
		conn, err := s.connect(address)
		if err != nil {
			return err
		}
		defer conn.Close()
		return call(ctx, conn, args)
	})
	return cmd
}

// statusLimit returns the time limit for a question about problems.
func (s *session) statusLimit() (time.Duration, error) {
	limit, err := clientcmd.ParseTimeout(*s.flags.Timeout)
	return cmp.Or(limit, statusTimeout), err
}

func statusCommand(s *session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show what is wrong with the cluster, and what to do",
		Long: "Show the problems of the cluster with their causes and remedies, in all namespaces unless -n " +
			"names one. The exit code is 1 if there are problems.",
		Args:              cobra.NoArgs,
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	output := cmd.Flags().StringP("output", "o", "",
		"json, or wide for the details of all problems, including those that are silenced")
	cmd.Flags().BoolP("all-namespaces", "A", true, "look at all namespaces, unless -n names one")
	return s.onStatus(cmd, func(ctx context.Context, client wherryv1.StatusClient, _ []string) error {
		limit, err := s.statusLimit()
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		return showStatus(ctx, client, newProblemPrinter(s), *s.flags.Namespace, *output)
	})
}

// showStatus prints the status of a namespace, or of all. It returns cmdutil.ErrExit if there are problems.
func showStatus(ctx context.Context, client wherryv1.StatusClient, p problemPrinter, namespace, output string) error {
	if output != "" && output != "wide" && output != "json" {
		return fmt.Errorf("--output must be json or wide, not %q", output)
	}
	status, err := getStatus(ctx, client, namespace)
	if err != nil {
		return err
	}
	if output == "json" {
		for _, problem := range slices.Concat(status.GetProblems(), status.GetNotes()) {
			if r := problem.GetRemedy(); r != nil { // a script may run the line, so it must match the steps
				r.Command = report.Command(r)
			}
		}
		text, err := protojson.MarshalOptions{Multiline: true, EmitDefaultValues: true}.Marshal(status)
		if err != nil {
			return err
		}
		fmt.Fprintf(p.out, "%s\n", text)
	} else {
		p.printAll(ctx, status, output == "wide")
		p.printNotes(ctx, status.GetNotes(), output == "wide")
		printSummary(p.out, status)
	}
	if status.GetProblemCount() > 0 {
		return cmdutil.ErrExit
	}
	return nil
}

// getStatus asks for the status. If no member accepts a connection, that is the status.
func getStatus(
	ctx context.Context, client wherryv1.StatusClient, namespace string,
) (*wherryv1.GetStatusResponse, error) {
	status, err := client.GetStatus(ctx, &wherryv1.GetStatusRequest{Namespace: namespace})
	failure, ok := errors.AsType[*dialerr.Error](err)
	if !ok || failure.Stage != dialerr.Dial {
		return status, err
	}
	unreachable := &wherryv1.Problem{
		Object:   &wherryv1.Subject{Kind: "Cluster"},
		Severity: wherryv1.Severity_SEVERITY_CRITICAL,
		Reason:   "Unreachable",
		Cause:    "no member in the kubeconfig answers: " + failure.Cause.Error(),
		Advice:   "Check this machine's network, and that the members are on. On a member, run",
		Remedy:   remedy.Local("sudo systemctl status controld").Proto(),
	}
	return &wherryv1.GetStatusResponse{ProblemCount: 1, Problems: []*wherryv1.Problem{unreachable}}, nil
}

// printSummary prints the members, the numbers of objects, the note about newer images, and the last backup.
func printSummary(w io.Writer, status *wherryv1.GetStatusResponse) {
	var rows, members []string
	for _, m := range status.GetMembers() {
		members = append(members, describeMember(m))
	}
	if len(members) > 0 {
		rows = append(rows, "Members  "+strings.Join(members, ", "))
	}
	addCount := func(format string, c *wherryv1.Count) {
		if c.GetTotal() > 0 {
			rows = append(rows, fmt.Sprintf(format, c.GetReady(), c.GetTotal()))
		}
	}
	addCount("Nodes    %d of %d ready", status.GetNodes())
	if containers := status.GetComposeContainers(); containers != nil {
		addCount("Compose  %d of %d containers ready", containers)
	} else {
		addCount("Pods     %d of %d ready", status.GetPods())
	}
	addCount("Claims   %d of %d bound", status.GetClaims())
	if i := slices.IndexFunc(status.GetNotes(), report.IsIgnored); i >= 0 {
		rows = append(rows, "Ignored  "+status.GetNotes()[i].GetCause()+": see `wherry status -o wide`")
	}
	if found := imagereport.Summary(status.GetImageUpdates()); found != "" {
		rows = append(rows, "Images   "+found+": see `wherry image outdated -A`")
	}
	switch {
	case !status.GetHasLeader():
	case len(members) > 0:
		rows = append(rows, "Backup   "+report.BackupLine(status))
	default:
		rows = append(rows, "This covers only the objects that you may read.")
	}
	if len(rows) > 0 {
		fmt.Fprintf(w, "\n%s\n", strings.Join(rows, "\n"))
	}
}

func describeMember(m *wherryv1.MemberState) string {
	switch {
	case m.GetStandby() && m.GetReachable():
		return m.GetName() + " is the standby"
	case m.GetStandby():
		return "the standby " + m.GetName() + " does not answer"
	case !m.GetReachable():
		return m.GetName() + " does not answer"
	case m.GetLeader():
		return m.GetName() + " leads"
	default:
		return m.GetName() + " answers"
	}
}
