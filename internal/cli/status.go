package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime/schema"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	utilcompletion "k8s.io/kubectl/pkg/util/completion"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api/report"
)

const (
	// statusTimeout limits a question about problems, and logTimeout the fetching of a log's end.
	statusTimeout = 30 * time.Second
	logTimeout    = 3 * time.Second
	// detailed and listed are the numbers of problems that fit on one screen: with their remedies, and in all.
	detailed, listed = 4, 10
	logLines         = 3
)

// onStatus completes a command that calls the Status service.
func (s *session) onStatus(cmd *cobra.Command, f func(context.Context, wherryv1.StatusClient, []string) error) *cobra.Command {
	var address string
	grpcAddressFlag(cmd.Flags(), &address)
	cmd.RunE = run(func(ctx context.Context, args []string) error {
		conn, err := s.connect(address)
		if err != nil {
			return err
		}
		defer conn.Close()
		return f(ctx, wherryv1.NewStatusClient(conn), args)
	})
	return cmd
}

// statusCommands holds what `wherry status` and `wherry why` share.
type statusCommands struct{ *session }

func statusCommand(s *session) *cobra.Command {
	c := &statusCommands{session: s}
	cmd := &cobra.Command{
		Use: "status", Short: "Show what is wrong with the cluster, and what to do", Args: cobra.NoArgs,
		Long: "Show the problems of the cluster with their causes and remedies, in all namespaces unless -n names one. " +
			"The exit code is 1 if there are problems.",
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	output := cmd.Flags().StringP("output", "o", "", "json, or wide for the details of all problems, including those that are silenced")
	cmd.Flags().BoolP("all-namespaces", "A", true, "look at all namespaces, unless -n names one")
	return c.onStatus(cmd, func(ctx context.Context, client wherryv1.StatusClient, _ []string) error {
		if !slices.Contains([]string{"", "wide", "json"}, *output) {
			return fmt.Errorf("--output must be json or wide, not %q", *output)
		}
		ctx, cancel := context.WithTimeout(ctx, statusTimeout)
		defer cancel()
		s, err := client.GetStatus(ctx, &wherryv1.GetStatusRequest{Namespace: *c.flags.Namespace})
		if err != nil && dialed.MatchString(err.Error()) {
			s, err = unreachable(errors.Unwrap(explain(err))), nil
		}
		switch {
		case err != nil:
		case *output == "json":
			var text []byte
			text, err = protojson.MarshalOptions{Multiline: true, EmitDefaultValues: true}.Marshal(s)
			fmt.Fprintf(c.Out, "%s\n", text)
		default:
			c.printProblems(ctx, s, *output == "wide")
			printSummary(c.Out, s)
		}
		if err == nil && s.GetProblemCount() > 0 {
			return cmdutil.ErrExit
		}
		return err
	})
}

// unreachable returns the status of a cluster of which no member accepts a connection.
func unreachable(err error) *wherryv1.GetStatusResponse {
	return &wherryv1.GetStatusResponse{ProblemCount: 1, Problems: []*wherryv1.Problem{{
		Object: &wherryv1.Subject{Kind: "Cluster"}, Severity: "critical", Reason: "Unreachable",
		Cause:  "no member in the kubeconfig answers: " + strings.TrimPrefix(fmt.Sprint(err), "transport: Error while dialing: "),
		Advice: "Check this machine's network, and that the members are on. On a member, run", Remedy: "sudo systemctl status controld",
	}}}
}

func (c *statusCommands) printProblems(ctx context.Context, s *wherryv1.GetStatusResponse, wide bool) {
	list, n := s.GetProblems(), int(s.GetProblemCount())
	heading := report.Count(n, "problem")
	if n == 0 {
		heading = "No problems"
	}
	if len(list) > n {
		heading += fmt.Sprintf(" (%d silenced)", len(list)-n)
	}
	if fmt.Fprintln(c.Out, heading); !wide {
		list = list[:min(n, listed)]
	}
	for i, p := range list {
		if wide || i <= detailed {
			fmt.Fprintln(c.Out)
		}
		severity := strings.ToUpper(p.GetSeverity())
		if p.GetSilenced() {
			severity = "SILENCED"
		}
		if fmt.Fprintf(c.Out, "%-8s %s: %s%s\n", severity, report.Name(p.GetObject()), p.GetReason(), lasting(p)); wide || i < detailed {
			fmt.Fprintf(c.Out, "  %s\n", report.Sentence(p.GetCause()))
			c.printRemedy(ctx, p)
		}
	}
	if n > len(list) {
		fmt.Fprintf(c.Out, "and %d more\n", n-len(list))
	}
	if n > detailed && !wide {
		fmt.Fprintln(c.Out, "`wherry status -o wide` shows all details.")
	}
}

func lasting(p *wherryv1.Problem) string {
	if p.GetSince() == "" {
		return ""
	}
	return " (" + report.Age(p.GetSince()) + ")"
}

// printRemedy prints what follows the cause of a problem.
func (c *statusCommands) printRemedy(ctx context.Context, p *wherryv1.Problem) {
	if p.GetLog() != nil {
		for line := range strings.Lines(c.logTail(ctx, p.GetObject().GetNamespace(), p.GetLog())) {
			fmt.Fprintf(c.Out, "  | %.200s\n", strings.TrimRight(line, "\r\n"))
		}
	}
	if affected := report.Affected(p); affected != "" {
		fmt.Fprintf(c.Out, "  Affects %s.\n", affected)
	}
	fmt.Fprintf(c.Out, "  %s:\n    %s\n", p.GetAdvice(), p.GetRemedy())
}

// logTail returns the last lines of a log, or "" if the user cannot get them. The remedy leads to the reason.
func (c *statusCommands) logTail(ctx context.Context, namespace string, l *wherryv1.ContainerLog) string {
	kube, err := c.kubeClient()
	if err != nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	text, err := kube.CoreV1().Pods(namespace).GetLogs(l.GetPod(), &corev1.PodLogOptions{Container: l.GetContainer(),
		Previous: l.GetPrevious(), TailLines: new(int64(logLines)), LimitBytes: new(int64(64 << 10))}).DoRaw(ctx)
	if err != nil {
		return ""
	}
	return string(text)
}

func printSummary(w io.Writer, s *wherryv1.GetStatusResponse) {
	var rows, members []string
	for _, m := range s.GetMembers() {
		switch {
		case !m.GetAnswers():
			members = append(members, m.GetName()+" does not answer")
		case m.GetLeader():
			members = append(members, m.GetName()+" leads")
		default:
			members = append(members, m.GetName()+" answers")
		}
	}
	if len(members) > 0 {
		rows = append(rows, "Members  "+strings.Join(members, ", "))
	}
	count := func(format string, c *wherryv1.Count) {
		if c.GetTotal() > 0 {
			rows = append(rows, fmt.Sprintf(format, c.GetReady(), c.GetTotal()))
		}
	}
	count("Nodes    %d of %d ready", s.GetNodes())
	count("Pods     %d of %d ready", s.GetPods())
	count("Claims   %d of %d bound", s.GetClaims())
	if s.GetHasLeader() && len(members) > 0 {
		rows = append(rows, "Backup   "+report.Ago(s.GetLastBackup()))
	} else if s.GetHasLeader() {
		rows = append(rows, "This covers only the objects that you may read.")
	}
	if len(rows) > 0 {
		fmt.Fprintf(w, "\n%s\n", strings.Join(rows, "\n"))
	}
}

func whyCommand(s *session) *cobra.Command {
	c := &statusCommands{session: s}
	cmd := &cobra.Command{
		Use: "why KIND/NAME", Short: "Follow the trouble of an object to its root cause", Args: cobra.RangeArgs(1, 2),
		Long:    "Follow the trouble of an object to its root cause, and show the remedy. The exit code is 1 if the object has a problem.",
		Example: "  wherry why ingress/photos -n home\n  wherry why node/n2\n  wherry why member/c1",
	}
	cmd.ValidArgsFunction = utilcompletion.ResourceTypeAndNameCompletionFunc(cmdutil.NewFactory(c.flags))
	return c.onStatus(cmd, func(ctx context.Context, client wherryv1.StatusClient, args []string) error {
		request, err := c.subject(strings.Join(args, "/"))
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, statusTimeout)
		defer cancel()
		resp, err := client.Explain(ctx, request)
		if err == nil && len(resp.GetChains()) == 0 {
			fmt.Fprintln(c.Out, strings.Join(args, "/"), "has no problem.")
		}
		for _, chain := range resp.GetChains() {
			var step *wherryv1.Problem
			prefix := ""
			for _, step = range chain.GetSteps() {
				fmt.Fprintf(c.Out, "%s%s: %s", prefix, report.Name(step.GetObject()), step.GetCause())
				prefix = "\n→ "
			}
			fmt.Fprintln(c.Out, lasting(step))
			if c.printRemedy(ctx, step); step.GetSeverity() != "" {
				err = cmdutil.ErrExit
			}
		}
		return err
	})
}

// subject resolves KIND/NAME, or KIND/NAMESPACE/NAME as `wherry status` names an object.
func (c *statusCommands) subject(arg string) (r *wherryv1.ExplainRequest, err error) {
	kind, name, _ := strings.Cut(arg, "/")
	switch r = (&wherryv1.ExplainRequest{Resource: "members", Name: name}); {
	case arg == "cluster", (kind == "member" || kind == "members") && name != "":
		return r, nil
	case kind == "" || name == "":
		return nil, fmt.Errorf("%q is not KIND/NAME, such as deployment/web", arg)
	case kind == "claim":
		kind = claimsResource
	}
	mapper, err := c.flags.ToRESTMapper()
	if err != nil {
		return nil, err
	}
	gvk, err := mapper.KindFor(schema.ParseGroupResource(strings.ToLower(kind)).WithVersion(""))
	if err != nil {
		return nil, err
	}
	mapping, err := mapper.RESTMapping(gvk.GroupKind(), gvk.Version)
	if err != nil {
		return nil, err
	}
	if r.Resource = mapping.Resource.GroupResource().String(); strings.Contains(name, "/") {
		r.Namespace, r.Name, _ = strings.Cut(name, "/")
	} else if mapping.Scope.Name() == meta.RESTScopeNameNamespace {
		r.Namespace, _, err = c.flags.ToRawKubeConfigLoader().Namespace()
	}
	return r, err
}
