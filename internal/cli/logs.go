package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/nodeapi/endedpods"
	"github.com/wherry-project/wherry/internal/report"
)

const (
	// shortUID is the length to which the list shortens UIDs.
	shortUID = 8
	// selectorTail is the number of lines that kubectl shows of each pod that a selector matches.
	selectorTail = 10
)

// endedLogs is `wherry logs --ended`.
type endedLogs struct {
	*session
	grpcAddress string
	ended, list bool
	uid         string

	// These are kubectl's flags.
	selector, container            string
	allPods, allContainers, prefix bool
	options                        *wherryv1.LogsRequest
}

// addEndedLogs adds --ended to kubectl's command logs.
func addEndedLogs(root *cobra.Command, s *session) {
	at := slices.IndexFunc(root.Commands(), func(c *cobra.Command) bool { return c.Name() == "logs" })
	cmd := root.Commands()[at]
	e := &endedLogs{session: s}
	cmd.Flags().BoolVar(&e.ended, "ended", false,
		"Print the log of the newest pod that has ended or was deleted. With --all-pods or a selector, print the logs of all such pods.")
	cmd.Flags().BoolVar(&e.list, "list", false, "With --ended, list the pods whose logs the nodes have kept.")
	cmd.Flags().StringVar(&e.uid, "uid", "", "With --ended, choose the pod whose UID begins with this text.")
	grpcAddressFlag(cmd.Flags(), &e.grpcAddress)
	cmd.Example += "\n  \n  # Return the log of the last pod of a deployment that has ended, and list the others\n" +
		"  wherry logs deployment/nginx --ended\n  wherry logs deployment/nginx --ended --list"
	kubectl := cmd.Run
	cmd.Run = func(cmd *cobra.Command, args []string) {
		switch {
		case e.ended:
			cmdutil.CheckErr(e.readFlags(cmd.Flags(), args))
			cmdutil.CheckErr(run(e.run)(cmd, args))
		case e.list || e.uid != "":
			cmdutil.CheckErr(errors.New("--list and --uid need --ended"))
		default:
			cmdutil.BehaviorOnFatal(func(failure string, code int) { fatal(s.pointToComposeLogs(cmd.Context(), args, failure), code) })
			kubectl(cmd, args)
		}
	}
}

// logsNotFound matches the error with which kubectl's logs reports that an object does not exist. No other command words its
// error so.
var logsNotFound = regexp.MustCompile(`^error: error from server \(NotFound\): .* in namespace "`)

// withEndedHint adds a hint to logsNotFound.
func withEndedHint(text string) string {
	if !logsNotFound.MatchString(text) {
		return text
	}
	return strings.TrimSuffix(text, "\n") + "\nTo see the logs of pods that were deleted, add --ended."
}

// readFlags reads and checks kubectl's flags.
func (e *endedLogs) readFlags(flags *pflag.FlagSet, args []string) error {
	text := func(name string) string { return flags.Lookup(name).Value.String() }
	isSet := func(name string) bool { return text(name) == "true" }
	e.selector = text("selector")
	e.container = text("container")
	e.allPods = isSet("all-pods")
	e.allContainers = isSet("all-containers")
	e.prefix = isSet("prefix") || e.allPods
	selectsPods := len(args) > 0 || e.selector != "" || e.uid != ""
	switch {
	case len(args) > 2, !selectsPods && !e.list:
		return errors.New("name a POD or KIND/NAME, or use a selector; `wherry logs --ended --list` lists the namespace's ended pods")
	case len(args) == 2 && e.container != "":
		return errors.New("name the container either with -c or as an argument")
	case len(args) == 2:
		e.container = args[1]
	}
	if e.allContainers && e.container != "" {
		return errors.New("--all-containers cannot be combined with the name of a container")
	}
	tail, tailErr := flags.GetInt64("tail")
	limit, limitErr := flags.GetInt64("limit-bytes")
	since, sinceErr := flags.GetDuration("since")
	start, startErr := parseTimestamp(text("since-time"))
	e.options = &wherryv1.LogsRequest{Previous: isSet("previous"), Timestamps: isSet("timestamps"), StartTime: start}
	if e.selector != "" && !flags.Changed("tail") {
		tail = selectorTail
	}
	if tail != -1 {
		e.options.TailLines = &tail
	}
	if limit != 0 {
		e.options.LimitBytes = &limit
	}
	if since != 0 {
		e.options.MaxAge = durationpb.New(since.Round(time.Second))
	}
	return errors.Join(tailErr, limitErr, sinceErr, startErr)
}

func (e *endedLogs) run(ctx context.Context, args []string) error {
	request, err := e.request(args)
	if err != nil {
		return err
	}
	conn, err := e.connect(e.grpcAddress)
	if err != nil {
		return err
	}
	defer conn.Close()
	return e.show(ctx, wherryv1.NewPodsClient(conn), request)
}

func (e *endedLogs) request(args []string) (*wherryv1.ListEndedPodsRequest, error) {
	namespace, _, err := e.flags.ToRawKubeConfigLoader().Namespace()
	if err != nil {
		return nil, err
	}
	request := &wherryv1.ListEndedPodsRequest{Namespace: namespace}
	if len(args) > 0 {
		switch kind, name, hasKind := strings.Cut(args[0], "/"); {
		case kind == "", hasKind && name == "":
			return nil, fmt.Errorf("%q is neither POD nor KIND/NAME, such as deployment/web", args[0])
		case hasKind:
			mapping, err := mappingOfKind(e.flags, kind)
			if err != nil {
				return nil, err
			}
			request = endedpods.Of(mapping.GroupVersionKind.Kind, namespace, name)
		default:
			request.Pod = args[0]
		}
	}
	request.LabelSelector = e.selector
	return request, nil
}

func (e *endedLogs) show(ctx context.Context, client wherryv1.PodsClient, request *wherryv1.ListEndedPodsRequest) error {
	found, err := endedpods.List(ctx, client, request)
	if err != nil {
		return err
	}
	e.warnAll(found.Gaps)
	pods := slices.DeleteFunc(found.Pods, func(p endedpods.Pod) bool { return !strings.HasPrefix(p.GetUid(), e.uid) })
	switch {
	case len(pods) == 0:
		return fmt.Errorf("no logs of such an ended pod were found in namespace %q; "+
			"`wherry logs --ended --list` lists all ended pods",
			request.GetNamespace())
	case e.list:
		return printEndedPods(e.Out, pods)
	case !e.allPods && e.selector == "":
		fmt.Fprintln(e.ErrOut, describeEnded(pods[0]))
		if len(pods) > 1 {
			fmt.Fprintf(e.ErrOut, "It is the newest of %d ended pods: --list shows them, and --uid chooses another.\n", len(pods))
		}
		return e.printLogs(ctx, client, pods[0])
	}
	var failed error // one pod without such a log must not hide the other pods
	for _, pod := range slices.Backward(pods) {
		failed = errors.Join(failed, e.printLogs(ctx, client, pod))
		if ctx.Err() != nil {
			break
		}
	}
	return failed
}

func (e *endedLogs) printLogs(ctx context.Context, client wherryv1.PodsClient, pod endedpods.Pod) (failed error) {
	containers := pod.ContainerNames()
	if !e.allContainers {
		chosen := cmp.Or(e.container, pod.GetDefaultContainer())
		if !slices.Contains(containers, chosen) {
			return fmt.Errorf("pod %s has no log of a container %q: choose one of %s",
				oneLine(pod.GetName()), chosen, oneLine(strings.Join(containers, ", ")))
		}
		containers = []string{chosen}
	}
	for _, container := range containers {
		out := e.raw.Out // as from kubectl, a log keeps its colors
		if e.prefix {
			out = &linePrefixer{to: out, prefix: oneLine(fmt.Sprintf("[pod/%s/%s] ", pod.GetName(), container))}
		}
		e.options.Container = container
		failed = errors.Join(failed, pod.CopyLog(ctx, client, e.options, out))
	}
	return failed
}

// describeEnded returns one line about an ended pod.
func describeEnded(p endedpods.Pod) string {
	return oneLine(fmt.Sprintf("Pod %s ended %s on node %s (%s). Exit codes: %s.",
		p.GetName(), report.Ago(p.GetEndTime()), p.Node, p.GetReason(), p.Exits()))
}

func printEndedPods(out io.Writer, pods []endedpods.Pod) error {
	w := newTable(out)
	fmt.Fprintln(w, "NAME\tUID\tNODE\tENDED\tREASON\tEXIT CODES\tIMAGE")
	for _, p := range pods {
		image := ""
		for _, c := range p.GetContainers() {
			if c.GetName() == p.GetDefaultContainer() {
				image = c.GetImage()
			}
		}
		printRow(w, p.GetName(), fmt.Sprintf("%.*s", shortUID, p.GetUid()), p.Node, report.Ago(p.GetEndTime()), p.GetReason(), p.Exits(),
			image)
	}
	return w.Flush()
}

// linePrefixer begins each line with a prefix.
type linePrefixer struct {
	to      io.Writer
	prefix  string
	midLine bool
}

// Write implements io.Writer.
func (w *linePrefixer) Write(b []byte) (int, error) {
	var text strings.Builder
	for line := range strings.Lines(string(b)) {
		if !w.midLine {
			text.WriteString(w.prefix)
		}
		text.WriteString(line)
		w.midLine = !strings.HasSuffix(line, "\n")
	}
	if _, err := io.WriteString(w.to, text.String()); err != nil {
		return 0, err
	}
	return len(b), nil
}

// parseTimestamp parses a time in RFC 3339. It returns nil for "".
func parseTimestamp(text string) (*timestamppb.Timestamp, error) {
	if text == "" {
		return nil, nil
	}
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		return nil, fmt.Errorf("%q is not a time in RFC 3339, such as 2030-01-02T15:04:05Z", text)
	}
	return timestamppb.New(t), nil
}
