package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/cli/compose/deploy"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

// inCompose returns the Compose projects and services with a name, in all namespaces unless -n names one.
func (s *session) inCompose(ctx context.Context, name string) (projects, services []deploy.Match, err error) {
	kube, err := s.kubeClient()
	if err != nil {
		return nil, nil, err
	}
	return deploy.Named(ctx, kube, *s.flags.Namespace, name)
}

// pointToComposeLogs replaces the error of `wherry logs NAME` if NAME is no pod, but a Compose service or project.
func (s *session) pointToComposeLogs(ctx context.Context, args []string, failure string) string {
	if len(args) != 1 || !logsNotFound.MatchString(failure) {
		return failure
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	projects, services, err := s.inCompose(ctx, args[0])
	if err != nil || len(projects)+len(services) == 0 { // a tenant may not look, and kubectl's error is true in any case
		return failure
	}
	lines := []string{fmt.Sprintf("error: %q belongs to `wherry compose`\n\nDid you mean this?", args[0])}
	for _, m := range services {
		lines = append(lines, m.Command.With("logs %s", remedy.Name(args[0])).String())
	}
	for _, m := range projects {
		lines = append(lines, m.Command.With("logs").String())
	}
	return strings.Join(lines, "\n\t")
}

// whyInCompose is `wherry why` for the name of a Compose project, or else of services.
func (s *session) whyInCompose(ctx context.Context, client wherryv1.StatusClient, name string) error {
	projects, services, err := s.inCompose(ctx, name)
	switch {
	case err != nil:
		return fmt.Errorf("%q is not KIND/NAME, and the Compose projects cannot be read: %w", name, err)
	case len(projects) > 1:
		return fmt.Errorf("several projects have the name %s: see `wherry compose ls`, and choose one with -n", name)
	case len(projects) == 1:
		return showStatus(ctx, client, newProblemPrinter(s), projects[0].Namespace, "wide")
	case len(services) == 0:
		return fmt.Errorf("%q is not KIND/NAME, such as node/n1, and no Compose project or service has that name", name)
	}
	var troubled error
	for _, m := range services {
		request := &wherryv1.ExplainObjectRequest{Resource: podstate.WorkloadResource(m.Kind), Namespace: m.Namespace, Name: m.Workload}
		resp, err := client.ExplainObject(ctx, request)
		if err == nil {
			err = showChains(ctx, newProblemPrinter(s), report.Name(&wherryv1.Subject{Project: m.Project, Service: name}), resp)
		}
		if err != nil && !errors.Is(err, cmdutil.ErrExit) {
			return err
		}
		troubled = cmp.Or(troubled, err)
	}
	return troubled
}
