package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/mattn/go-shellwords"
	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/rest"
	utilexec "k8s.io/client-go/util/exec"
	"k8s.io/kubectl/pkg/cmd/attach"
	"k8s.io/kubectl/pkg/cmd/exec"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/wherry-project/wherry/internal/cli/compose/deploy"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
)

// deleteTimeout limits the deletion of a pod after its command has ended.
const deleteTimeout = 30 * time.Second

// processFlags has the flags that `exec` and `run` share.
type processFlags struct {
	interactive, noTTY bool
	env                []string
	user, workdir      string
}

func (p *processFlags) add(cmd *cobra.Command) {
	cmd.Annotations = map[string]string{ownsTerminal: "true"}
	f := cmd.Flags()
	f.SetInterspersed(false) // the flags after the service belong to its command
	f.BoolVarP(&p.interactive, "interactive", "i", true, "pass standard input on")
	f.BoolVarP(&p.noTTY, "no-tty", "T", false, "allocate no terminal, even if standard input and output are one")
	f.BoolP("tty", "t", true, "") // the default, for the habit of -it
	f.Lookup("tty").Hidden = true
	f.StringArrayVarP(&p.env, "env", "e", nil, "variables, as NAME=VALUE, or as NAME for its value here")
	f.StringVarP(&p.workdir, "workdir", "w", "", "working directory of the command")
}

func (p *processFlags) variables() types.MappingWithEquals {
	return types.NewMappingWithEquals(p.env).Resolve(os.LookupEnv).RemoveEmpty()
}

func (c *composeCommands) streamOptions(f processFlags) exec.StreamOptions {
	return exec.StreamOptions{
		IOStreams: c.raw,
		Stdin:     f.interactive,
		TTY:       f.interactive && !f.noTTY && isTerminal(c.raw.In) && isTerminal(c.raw.Out),
		Quiet:     true,
	}
}

// interruptibly calls one of kubectl's functions, which take no context. After an interrupt, the call ends with the process.
func interruptibly(ctx context.Context, call func() error) error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return exitWith(exitInterrupted)
	}
}

func (c *composeCommands) streamConfig() (*rest.Config, error) {
	return cmdutil.NewFactory(cmdutil.NewMatchVersionFlags(c.flags)).ToRESTConfig()
}

func (c *composeCommands) exec() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "exec SERVICE COMMAND [ARGUMENT…]",
		Short: "Run a command in a service's running container",
		Long:  "Run a command in a service's running container, and return its exit code. -e needs `env` in the image, and -w needs `sh`.",
		Args:  cobra.MinimumNArgs(2),
	}
	var f processFlags
	f.add(cmd)
	index := cmd.Flags().Int("index", 1, "container of a service with several")
	cmd.RunE = c.withName(firstArgument, func(ctx context.Context, p *deploy.Project, _ *project.Project, args []string) error {
		o := exec.ExecOptions{StreamOptions: c.streamOptions(f), Executor: &exec.DefaultRemoteExecutor{}, PodClient: p.Kube.CoreV1()}
		o.Namespace = p.Namespace
		o.Command = f.wrap(args[1:])
		var err error
		if o.PodName, o.ContainerName, err = p.Running(ctx, args[0], *index); err != nil {
			return err
		}
		if o.Config, err = c.streamConfig(); err != nil {
			return err
		}
		err = interruptibly(ctx, o.Run)
		if exit, ok := errors.AsType[utilexec.CodeExitError](err); ok {
			return exitWith(exit.Code)
		}
		return err
	})
	return cmd
}

// wrap returns a command that sets the variables and the directory, and then runs command.
func (p *processFlags) wrap(command []string) []string {
	if len(command) > 1 && command[0] == "--" {
		command = command[1:]
	}
	if variables := p.variables().ToMapping().Values(); len(variables) > 0 {
		command = slices.Concat([]string{"env"}, variables, command)
	}
	if p.workdir != "" {
		command = append([]string{"sh", "-c", `cd -- "$0" && exec "$@"`, p.workdir}, command...)
	}
	return command
}

func (c *composeCommands) runOnce() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "run SERVICE [COMMAND [ARGUMENT…]]",
		Short: "Run a command in a new container of a service",
		Long: "Start a service's dependencies, run a command in a new pod with the service's image, volumes and networks, and " +
			"return its exit code. The command's standard error arrives in standard output.",
		Example: "  wherry compose run -u www-data --rm app ./occ status",
		Args:    cobra.MinimumNArgs(1),
	}
	var t translationFlags
	var f processFlags
	var o deploy.RunOptions
	t.add(cmd)
	t.addStart()
	f.add(cmd)
	flags := cmd.Flags()
	remove := flags.Bool("rm", false, "delete the pod when the command has ended")
	detach := flags.BoolP("detach", "d", false, "print the pod's name, and return when it has started")
	entrypoint := flags.String("entrypoint", "", "replaces the image's entrypoint")
	flags.StringVarP(&f.user, "user", "u", "", "user of the command")
	published := flags.StringArrayP("publish", "p", nil, "ports to publish, as in the file's ports")
	flags.StringVar(&o.Name, "name", "", "name of the pod")
	flags.BoolVarP(&o.ServicePorts, "service-ports", "P", false, "publish the service's ports")
	cmd.MarkFlagsMutuallyExclusive("rm", "detach")
	cmd.MarkFlagsMutuallyExclusive("publish", "service-ports")
	cmd.RunE = c.withFile(firstArgument, func(ctx context.Context, p *deploy.Project, file *project.Project, args []string) (err error) {
		s := f.applyTo(file.Services[args[0]], args[1:])
		if flags.Changed("entrypoint") {
			words, err := shellwords.Parse(*entrypoint)
			if err != nil {
				return fmt.Errorf("--entrypoint: %w", err)
			}
			s.Entrypoint = append(types.ShellCommand{}, words...)
			s.Command = args[1:]
		}
		if len(*published) > 0 {
			o.ServicePorts = true
			if s.Ports, err = parsePorts(*published); err != nil {
				return err
			}
		}
		file.Services[s.Name] = s
		if o.UpOptions, err = t.options(file, nil); err != nil {
			return err
		}
		streams := c.streamOptions(f)
		o.Service = s.Name
		o.Stdin = streams.Stdin && !*detach
		o.TTY = streams.TTY && !*detach
		pod, err := p.Run(ctx, file, o)
		if err == nil && *detach {
			fmt.Fprintln(c.Out, pod.Name)
			return nil
		}
		if err == nil {
			err = c.followOneOff(ctx, p, pod, streams)
		}
		discard := *remove || ctx.Err() != nil // an interrupted pod would otherwise continue to run
		if pod == nil || !discard {
			return err
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), deleteTimeout)
		defer cancel()
		return cmp.Or(p.DeletePod(ctx, pod), err)
	})
	return cmd
}

func parsePorts(texts []string) ([]types.ServicePortConfig, error) {
	var all []types.ServicePortConfig
	for _, text := range texts {
		ports, err := types.ParsePortConfig(text)
		if err != nil {
			return nil, fmt.Errorf("--publish %s: %w; write [ADDRESS:]HOST_PORT:PORT[/PROTOCOL]", text, err)
		}
		all = append(all, ports...)
	}
	return all, nil
}

func (p *processFlags) applyTo(s types.ServiceConfig, command []string) types.ServiceConfig {
	if len(command) > 0 {
		s.Command = command
	}
	s.User = cmp.Or(p.user, s.User)
	s.WorkingDir = cmp.Or(p.workdir, s.WorkingDir)
	s.Environment = types.MappingWithEquals{}.OverrideBy(s.Environment).OverrideBy(p.variables())
	return s
}

// followOneOff connects the terminal or the streams to a pod of `run`, and returns its exit code as an error.
func (c *composeCommands) followOneOff(ctx context.Context, p *deploy.Project, pod *corev1.Pod, streams exec.StreamOptions) error {
	config, err := c.streamConfig()
	if err != nil {
		return err
	}
	o := attach.NewAttachOptions(genericiooptions.IOStreams{})
	o.StreamOptions = streams
	o.ContainerName = pod.Spec.Containers[0].Name
	o.Pod = pod
	o.Config = config
	if streams.TTY {
		err = c.followTerminal(ctx, p, o)
	} else {
		err = c.followStreams(ctx, p, o)
	}
	code := 0
	if err == nil {
		code, err = p.ExitCode(ctx, pod)
	}
	if ctx.Err() != nil {
		return exitWith(exitInterrupted)
	}
	return cmp.Or(err, exitWith(code))
}

// followStreams takes the output from the log, because attaching would miss its beginning.
func (c *composeCommands) followStreams(ctx context.Context, p *deploy.Project, o *attach.AttachOptions) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if o.Stdin {
		o.Out = io.Discard
		o.ErrOut = io.Discard
		go func() { // a read of standard input cannot be interrupted, and ends with the process
			if err := o.Run(); err != nil && p.StillRuns(ctx, o.Pod) {
				cancel(fmt.Errorf("pass standard input on: %w", err))
			}
		}()
	}
	if err := p.CopyOutput(ctx, o.Pod, true, c.raw.Out); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// followTerminal prints the output so far, and attaches. If the container has ended meanwhile, it prints the rest.
func (c *composeCommands) followTerminal(ctx context.Context, p *deploy.Project, o *attach.AttachOptions) error {
	var before, after strings.Builder
	if err := p.CopyOutput(ctx, o.Pod, false, io.MultiWriter(&before, c.raw.Out)); err != nil {
		return err
	}
	if before.Len() == 0 {
		fmt.Fprintln(c.ErrOut, "If you don't see a command prompt, try pressing enter.")
	}
	err := interruptibly(ctx, o.Run)
	if err == nil || ctx.Err() != nil || p.StillRuns(ctx, o.Pod) {
		return err
	}
	if err := p.CopyOutput(ctx, o.Pod, false, &after); err != nil {
		return err
	}
	_, err = io.WriteString(c.raw.Out, strings.TrimPrefix(after.String(), before.String()))
	return err
}
