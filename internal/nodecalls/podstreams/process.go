package podstreams

import (
	"context"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/execsize"
	"github.com/wherry-project/wherry/internal/store"
)

// processOf checks and returns the fields of a request that Kubernetes' exec does not have.
func processOf(start *wherryv1.ExecStart) (api.Process, error) {
	p := api.Process{
		User:       start.GetUser(),
		Env:        start.GetEnv(),
		WorkingDir: start.GetWorkingDir(),
		Detach:     start.GetDetach(),
	}
	if err := execsize.Check(start.GetCommand(), p.Env, []string{p.WorkingDir, p.User}); err != nil {
		return p, apierr.BadField("start.command", "%v", err)
	}
	isSet := p.User != "" || len(p.Env) > 0 || p.WorkingDir != "" || p.Detach
	hasStreams := start.GetStdin() || start.GetStdout() || start.GetStderr() || start.GetTty()
	switch {
	case isSet && len(start.GetCommand()) == 0:
		return p, apierr.BadField("start.command", "is required with user, env, working_dir or detach")
	case p.Detach && hasStreams:
		return p, apierr.BadField("start.detach", "must not be set together with stdin, stdout, stderr or tty")
	case p.WorkingDir != "" && !path.IsAbs(p.WorkingDir):
		return p, apierr.BadField("start.working_dir", "%q must be an absolute path", p.WorkingDir)
	}
	for i, variable := range p.Env {
		if strings.Index(variable, "=") < 1 || strings.Contains(variable, "\x00") {
			return p, apierr.BadField("start.env", "entry %d must be NAME=VALUE, without a zero byte", i)
		}
	}
	return p, nil
}

// reviewedCommand returns a command with the same effect as a request, for webhooks and policies. They know only Kubernetes'
// options, and a policy that allows a command does not mean that command as root, or with LD_PRELOAD.
func reviewedCommand(p api.Process, command []string) []string {
	var prefix []string
	if p.User != "" {
		prefix = append(prefix, "runuser", "-u", p.User, "--")
	}
	if p.WorkingDir != "" {
		prefix = append(prefix, "env", "-C", p.WorkingDir)
	}
	if len(p.Env) > 0 {
		prefix = slices.Concat(prefix, []string{"env"}, p.Env)
	}
	if p.Detach {
		prefix = append(prefix, "setsid", "-f")
	}
	return append(prefix, command...)
}

// checkOtherUser returns an error unless Pod Security would admit the pod now. That is enough for any user: where a level forbids
// root, it demands runAsNonRoot, which the node enforces when it has looked the user up.
func (s *Streams) checkOtherUser(ctx context.Context, p *corev1.Pod) error {
	snap, err := s.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return err
	}
	return admission.CheckPodSecurity(snap, p)
}
