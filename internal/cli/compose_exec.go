package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/mattn/go-shellwords"
	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/kubectl/pkg/cmd/exec"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cli/compose/deploy"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
)

// deleteTimeout limits the deletion of a pod after its command has ended.
const deleteTimeout = 30 * time.Second

// exitNoCommand is the exit code of a shell that finds no program for a command.
const exitNoCommand = 127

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
	f.StringVarP(&p.user, "user", "u", "", "user of the command, as USER or USER:GROUP")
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

func (c *composeCommands) exec() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "exec SERVICE COMMAND [ARGUMENT…]",
		Short: "Run a command in a service's running container",
		Long:  "Run a command in a service's running container, and return its exit code.",
		Args:  cobra.MinimumNArgs(2),
	}
	var f processFlags
	f.add(cmd)
	detach := cmd.Flags().BoolP("detach", "d", false, "return when the command has started, and discard its output")
	index := cmd.Flags().Int("index", 1, "container of a service with several")
	cmd.RunE = c.withName(firstArgument, func(ctx context.Context, p *deploy.Project, args []string) error {
		containers, err := p.Running(ctx, args[0], *index)
		if err != nil {
			return err
		}
		command := args[1:]
		if len(command) > 1 && command[0] == "--" {
			command = command[1:]
		}
		start := containers[0].Exec(command)
		start.User = f.user
		start.Env = f.variables().ToMapping().Values()
		start.WorkingDir = f.workdir
		start.Detach = *detach
		var streams exec.StreamOptions
		if !*detach {
			streams = c.streamOptions(f)
		}
		code, err := runWithStreams(ctx, p.Pods, start, streams)
		if errors.Is(err, apierr.ErrInternal) && apierr.HasField(err) { // the node blames the command
			fmt.Fprintln(c.ErrOut, apierr.StatusOf(err).Details.Causes[0].Message)
			return exitWith(exitNoCommand)
		}
		notRunning := func(v apierr.Violation) bool { return v.Type == "CONTAINER_NOT_RUNNING" }
		if errors.Is(err, apierr.ErrNotFound) || slices.ContainsFunc(apierr.Violations(err), notRunning) { // the node knows it first
			return p.ErrExited(args[0])
		}
		return cmp.Or(err, exitWith(code))
	})
	return cmd
}

func (c *composeCommands) runOnce() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "run SERVICE [COMMAND [ARGUMENT…]]",
		Short: "Run a command in a new container of a service",
		Long: "Start a service's dependencies, run a command in a new container with the service's image, volumes and networks, and " +
			"return its exit code.",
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
	remove := flags.Bool("rm", false, "delete the container when the command has ended")
	detach := flags.BoolP("detach", "d", false, "print the container's name, and return when it has started")
	entrypoint := flags.String("entrypoint", "", "replaces the image's entrypoint")
	freeVerbosityLetter(flags)
	flags.StringArrayVarP(&o.Volumes, "volume", "v", nil, "further mounts, as PATH:TARGET[:ro] or VOLUME:TARGET[:ro]")
	published := flags.StringArrayP("publish", "p", nil, "ports to publish, as in the file's ports")
	flags.StringVar(&o.Name, "name", "", "name of the container")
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
		o.Attach = !*detach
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
	signal.Ignore(syscall.SIGPIPE) // `run --rm … | head` must still remove its container
	start := &wherryv1.ExecStart{Namespace: pod.Namespace, Pod: pod.Name, Container: pod.Spec.Containers[0].Name}
	code, err := runWithStreams(ctx, p.Pods, start, streams)
	if err == nil {
		code, err = p.ExitCode(ctx, pod)
	}
	if ctx.Err() != nil {
		return exitWith(exitInterrupted)
	}
	return cmp.Or(err, exitWith(code))
}
