package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	utilcompletion "k8s.io/kubectl/pkg/util/completion"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodeapi/endedpods"
	"github.com/wherry-project/wherry/internal/report"
)

func whyCommand(s *session) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "why KIND/NAME|DIRECTORY|SERVICE|PROJECT",
		Short: "Follow the trouble of an object to its root cause",
		Long: "Follow the trouble of an object to its root cause, and show the remedy. " +
			"A name alone is that of a Compose project or service. The exit code is 1 if the object has a problem.",
		Example:           "  wherry why ingress/photos -n home\n  wherry why httproute/photos -n home\n  wherry why node/n2\n  wherry why member/c1",
		Args:              cobra.RangeArgs(1, 2),
		ValidArgsFunction: utilcompletion.ResourceTypeAndNameCompletionFunc(cmdutil.NewFactory(s.flags)),
	}
	return s.onConnection(cmd, func(ctx context.Context, conn *grpc.ClientConn, args []string) error {
		subject := strings.Join(args, "/")
		limit, err := s.statusLimit()
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		if !strings.Contains(subject, "/") && !strings.HasPrefix(subject, ".") && subject != "cluster" {
			return s.whyInCompose(ctx, wherryv1.NewStatusClient(conn), subject)
		}
		request, err := explainRequest(s.flags, subject)
		if err != nil {
			return err
		}
		resp, err := wherryv1.NewStatusClient(conn).ExplainObject(ctx, request)
		if err == nil {
			err = showChains(ctx, newProblemPrinter(s), subject, resp)
		} else if !errors.Is(err, apierr.ErrNotFound) { // an object that is gone may have left logs
			return err
		}
		showEnded(ctx, s.console, wherryv1.NewPodsClient(conn), request)
		return err
	})
}

// showEnded prints the newest ended pod of a workload with the end of its log, if the user may read that.
func showEnded(ctx context.Context, c *console, client wherryv1.PodsClient, subject *wherryv1.ExplainObjectRequest) {
	kinds := []string{"Pod", "Deployment", "ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet", "Job", "CronJob"}
	at := slices.IndexFunc(kinds, func(kind string) bool { return podstate.WorkloadResource(kind) == subject.GetResource() })
	if at < 0 {
		return
	}
	found, err := endedpods.List(ctx, client, endedpods.Of(kinds[at], subject.GetNamespace(), subject.GetName()))
	expected := errors.Is(err, apierr.ErrForbidden) || errors.Is(err, apierr.ErrNotFound) || errors.Is(err, endedpods.ErrUnsupported)
	if err != nil && !expected {
		found.Gaps = []string{"the ended pods are missing: " + err.Error()}
	}
	c.warnAll(found.Gaps)
	if len(found.Pods) == 0 {
		return
	}
	pod := found.Pods[0]
	fmt.Fprintf(c.Out, "\n%s\n", describeEnded(pod))
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	tail := &limitedText{}
	options := &wherryv1.LogsRequest{Container: pod.GetDefaultContainer(), TailLines: new(int64(logLines))}
	if err := pod.CopyLog(ctx, client, options, tail); err == nil { // the command below leads to the error
		printLogLines(c.Out, tail.text.String())
	}
	command := fmt.Sprintf("wherry logs -n %s %s --ended", pod.Namespace, endedpods.Workload(kinds[at], subject.GetName()))
	fmt.Fprintf(c.Out, "  Read its log:\n    %s\n", command)
	if len(found.Pods) > 1 {
		fmt.Fprintf(c.Out, "  List all %d ended pods:\n    %s --list\n", len(found.Pods), command)
	}
}

// limitedText collects the end of a log, of which a node may send more than it was asked for.
type limitedText struct{ text strings.Builder }

// Write implements io.Writer.
func (l *limitedText) Write(b []byte) (int, error) {
	if l.text.Len()+len(b) > logBytes {
		return 0, io.ErrShortWrite
	}
	return l.text.Write(b)
}

// showChains prints the chains of an object. It returns cmdutil.ErrExit if a root cause is a problem.
func showChains(ctx context.Context, p problemPrinter, subject string, resp *wherryv1.ExplainObjectResponse) error {
	chains := resp.GetChains()
	switch {
	case resp.GetUnexamined():
		fmt.Fprintf(p.out, "%s was not examined: there is no rule for its kind. "+
			"`wherry describe` shows its status and its Events.\n", subject)
	case len(chains) == 0 || slices.ContainsFunc(chains[0].GetSteps(), report.IsIgnored): // the Warnings come last
		fmt.Fprintln(p.out, subject, "has no problem.")
	}
	var err error
	for _, chain := range chains {
		steps := chain.GetSteps()
		if len(steps) == 0 {
			continue
		}
		p.printChain(ctx, steps)
		if root := steps[len(steps)-1]; root.GetSeverity() != wherryv1.Severity_SEVERITY_NONE {
			err = cmdutil.ErrExit
		}
	}
	return err
}

// explainRequest resolves DIRECTORY, KIND/NAME, or KIND/NAMESPACE/NAME as `wherry status` names an object.
func explainRequest(config genericclioptions.RESTClientGetter, subject string) (*wherryv1.ExplainObjectRequest, error) {
	kind, name, _ := strings.Cut(subject, "/")
	dir, isDirectory, err := parseDirectory(subject)
	switch {
	case err != nil:
		return nil, err
	case kind == "directory":
		namespace, dir, _ := strings.Cut(name, "/")
		return &wherryv1.ExplainObjectRequest{Resource: "directories", Namespace: namespace, Name: dir}, nil
	case isDirectory:
		namespace, _, err := config.ToRawKubeConfigLoader().Namespace()
		return &wherryv1.ExplainObjectRequest{Resource: "directories", Namespace: namespace, Name: dir}, err
	case subject == "cluster":
		return &wherryv1.ExplainObjectRequest{Resource: "members"}, nil
	case kind == "" || name == "":
		return nil, fmt.Errorf("%q is not KIND/NAME, such as deployment/web", subject)
	case kind == "member" || kind == "members":
		return &wherryv1.ExplainObjectRequest{Resource: "members", Name: name}, nil
	case kind == "claim":
		kind = claimsResource
	}
	mapping, err := mappingOfKind(config, kind)
	if err != nil {
		return nil, err
	}
	request := &wherryv1.ExplainObjectRequest{Resource: mapping.Resource.GroupResource().String(), Name: name}
	if strings.Contains(name, "/") {
		request.Namespace, request.Name, _ = strings.Cut(name, "/")
	} else if mapping.Scope.Name() == meta.RESTScopeNameNamespace {
		request.Namespace, _, err = config.ToRawKubeConfigLoader().Namespace()
	}
	return request, err
}

// mappingOfKind resolves a kind or a resource in any spelling that kubectl accepts.
func mappingOfKind(config genericclioptions.RESTClientGetter, kind string) (*meta.RESTMapping, error) {
	mapper, err := config.ToRESTMapper()
	if err != nil {
		return nil, err
	}
	gvk, err := mapper.KindFor(schema.ParseGroupResource(strings.ToLower(kind)).WithVersion(""))
	if err != nil {
		return nil, err
	}
	return mapper.RESTMapping(gvk.GroupKind(), gvk.Version)
}
