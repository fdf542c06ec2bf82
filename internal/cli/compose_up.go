package cli

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/cli/compose/deploy"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
)

// translationFlags has the flags that decide which objects a project becomes.
type translationFlags struct {
	deploy.UpOptions
	cmd           *cobra.Command
	sizes, scales []string
	withoutSocket bool
	replicated    bool
}

func (t *translationFlags) add(cmd *cobra.Command) {
	t.cmd = cmd
	f := cmd.Flags()
	f.StringSliceVar(&t.Skip, "skip", nil, "services to leave out, such as a reverse proxy; up records them until --skip= replaces them")
	f.BoolVar(&t.withoutSocket, "without-docker-socket", false, "drop the mounts of Docker's socket; up records this")
	f.BoolVar(&t.replicated, "replicated", false,
		"survive the loss of a node: replicate the claims, and publish ports by load balancers; up records this")
	f.StringSliceVar(&t.sizes, "size", nil,
		"first size of new claims, as SIZE or VOLUME=SIZE; default: 5Gi, 1Gi for an image's VOLUME, or twice their data")
	f.StringSliceVar(&t.scales, "scale", nil, "number of a service's containers, as SERVICE=NUMBER")
}

func (t *translationFlags) addPull() {
	t.cmd.Flags().StringVar(&t.Pull, "pull", "policy", "when to pull images: always, missing, never, or policy for the file's pull_policy")
}

// options returns the flags' values for some services of a file, to which it applies --scale.
func (t *translationFlags) options(file *project.Project, services []string) (deploy.UpOptions, error) {
	o := t.UpOptions
	o.Services = services
	if t.cmd.Flags().Changed("without-docker-socket") {
		o.WithoutDockerSocket = &t.withoutSocket
	}
	if t.cmd.Flags().Changed("replicated") {
		o.Replicated = &t.replicated
	}
	if t.cmd.Flags().Changed("skip") && o.Skip == nil {
		o.Skip = []string{}
	}
	o.Sizes = map[string]resource.Quantity{}
	for _, entry := range t.sizes {
		name, text, named := strings.Cut(entry, "=")
		if !named {
			text = name
		}
		size, err := resource.ParseQuantity(text)
		switch {
		case err != nil || size.Value() < 1<<20:
			return o, fmt.Errorf("--size %s: the size must be such as 500Mi or 20Gi", entry)
		case named:
			o.Sizes[name] = size
		default:
			o.DefaultSize = size
		}
	}
	for _, entry := range t.scales {
		name, text, _ := strings.Cut(entry, "=")
		n, err := strconv.ParseUint(text, 10, 16)
		s, exists := file.Services[name]
		if err != nil || !exists {
			return o, fmt.Errorf("--scale %s: write SERVICE=NUMBER, with a service of the file", entry)
		}
		s.SetScale(int(n))
		file.Services[name] = s
	}
	for _, paths := range []*[]string{&o.Copy, &o.Backup, &o.NoBackup} {
		var err error
		if *paths, err = absolutePaths(*paths); err != nil {
			return o, err
		}
	}
	o.Origin = deploy.Origin{Directory: file.WorkingDir, Files: file.ComposeFiles}
	if o.Pull != "" {
		return o, checkChoice("pull", o.Pull, "always", "missing", "never", "policy")
	}
	return o, nil
}

func absolutePaths(paths []string) ([]string, error) {
	var out []string
	for _, path := range paths {
		absolute, err := filepath.Abs(path)
		if err != nil {
			return nil, err
		}
		out = append(out, absolute)
	}
	return out, nil
}

// addStart adds the flags of the commands that start services.
func (t *translationFlags) addStart() {
	t.addPull()
	f := t.cmd.Flags()
	f.StringVar(&t.Node, "node", "", "node of the project; default: the recorded node, else this machine, else the node with the most room")
	f.StringSliceVar(&t.Import, "import", nil,
		"fill new claims from Docker's volumes, or from their mounts' former data; all, or --import=VOLUME,…")
	f.StringSliceVar(&t.Empty, "empty", nil, "start without these data; all, or --empty=VOLUME,…")
	f.Lookup("import").NoOptDefVal = deploy.All
	f.Lookup("empty").NoOptDefVal = deploy.All
	f.BoolVar(&t.Build, "build", false, "build images before starting containers")
	f.BoolVar(&t.QuietPull, "quiet-pull", false, "pull without printing the images' names")
	f.BoolVar(&t.NoDeps, "no-deps", false, "do not start the services' dependencies")
	f.BoolVar(&t.NoRestorePoint, "no-restore-point", false,
		"give services with data other images without a restore point, and do not wait until they have come up")
	f.BoolVar(&t.RemoveOrphans, "remove-orphans", false, "remove the services that the file no longer has")
	f.BoolVarP(&t.Yes, "yes", "y", false, "do not ask before services get host paths and privileges")
}

// attachFlags has the flags of an `up` that follows the logs.
type attachFlags struct {
	deploy.LogOptions
	detach, noColor, abortOnExit, abortOnFailure bool
	exitCodeFrom                                 string
}

func (c *composeCommands) up() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "up [SERVICE…]",
		Short: "Create or update the services, and start them",
		Long: "Create or update the services, and start them in the order of depends_on. Without -d, follow their logs; " +
			"an interrupt then stops them.\n\n" +
			"The command first lists all that it refuses, and shows the host paths and privileges that the services get. " +
			"Unchanged services keep their containers. If the command is killed, repeat it.",
		Example: "  wherry compose up -d\n" +
			"  sudo wherry compose up -d --import --skip traefik\n" +
			"  sudo wherry compose up -d --backup /srv/photos --no-backup ./cache\n" +
			"  wherry compose up -d --replicated",
		Annotations: map[string]string{ownsTerminal: "true"},
	}
	var t translationFlags
	var a attachFlags
	t.add(cmd)
	t.addStart()
	f := cmd.Flags()
	f.StringArrayVar(&t.Copy, "copy", nil, "turn the bind mounts at or below this path into claims")
	f.StringArrayVar(&t.Backup, "backup", nil,
		"back up this bind-mounted directory, like the writable ones below the project's directory; up records this")
	f.StringArrayVar(&t.NoBackup, "no-backup", nil, "do not back up this bind mount; up records this")
	f.BoolVar(&t.NoBuild, "no-build", false, "build no image, even if it is missing")
	f.BoolVar(&t.ForceRecreate, "force-recreate", false, "replace the containers even if nothing has changed")
	f.BoolVar(&t.RecreateDeps, "always-recreate-deps", false, "replace the containers of the named services' dependencies")
	f.BoolVar(&t.NoRecreate, "no-recreate", false, "start the services that exist as they are, even if the file has changed")
	f.BoolVar(&t.NoStart, "no-start", false, "create the services, and leave them stopped")
	f.BoolVar(&t.DryRun, "dry-run", false, "only check; pull and build no image")
	f.BoolVar(&t.Wait, "wait", false, "wait until the services are running or healthy; implies -d")
	waitTimeout := f.Uint("wait-timeout", 0, "seconds that the services may take to start, and with --wait to become healthy")
	grace := graceFlag(cmd)
	f.BoolVarP(&a.detach, "detach", "d", false, "return when the containers have started")
	f.StringArrayVar(&a.Services, "attach", nil, "follow only the logs of these services")
	f.StringArrayVar(&a.Except, "no-attach", nil, "do not follow the logs of these services")
	f.BoolVar(&a.abortOnExit, "abort-on-container-exit", false, "stop all containers when one exits")
	f.BoolVar(&a.abortOnFailure, "abort-on-container-failure", false, "stop all containers when one fails")
	f.StringVar(&a.exitCodeFrom, "exit-code-from", "", "stop all containers when this service exits, and return its exit code")
	f.BoolVar(&a.Timestamps, "timestamps", false, "show timestamps")
	addLogFormat(cmd, &a.LogOptions, &a.noColor)
	cmd.MarkFlagsMutuallyExclusive("build", "no-build")
	cmd.MarkFlagsMutuallyExclusive("no-start", "wait")
	for _, changing := range []string{"force-recreate", "always-recreate-deps", "copy", "scale", "backup", "no-backup"} {
		cmd.MarkFlagsMutuallyExclusive("no-recreate", changing)
	}
	for _, attached := range []string{"attach", "abort-on-container-exit", "abort-on-container-failure", "exit-code-from"} {
		cmd.MarkFlagsMutuallyExclusive("detach", attached)
		cmd.MarkFlagsMutuallyExclusive("wait", attached)
	}
	cmd.RunE = c.withFile(allArguments, func(ctx context.Context, p *deploy.Project, file *project.Project, services []string) error {
		o, err := t.options(file, services)
		if err != nil {
			return err
		}
		o.Grace = grace()
		o.ExpectsExit = a.abortOnExit || a.abortOnFailure || a.exitCodeFrom != ""
		o.WaitTimeout = time.Duration(*waitTimeout) * time.Second
		if _, exists := file.Services[a.exitCodeFrom]; !exists && a.exitCodeFrom != "" {
			return fmt.Errorf("--exit-code-from: no such service: %s", a.exitCodeFrom)
		}
		started, err := p.Up(ctx, file, o)
		detached := a.detach || o.Wait || o.NoStart
		if err != nil || detached || len(started) == 0 {
			return err
		}
		if len(a.Services) == 0 {
			a.Services = services
			a.Except = append(a.Except, slices.DeleteFunc(file.ServiceNames(), func(name string) bool {
				return file.Services[name].Attach == nil || *file.Services[name].Attach
			})...)
		}
		return c.attach(ctx, p, a, started, o.Grace)
	})
	return cmd
}

// attach follows the logs of the started services. It stops them after an interrupt, or as the flags say.
func (c *composeCommands) attach(ctx context.Context, p *deploy.Project, a attachFlags, started []string, grace *int64) error {
	a.Color = !a.noColor && c.hasColors()
	a.Started = started
	if len(a.Services) == 0 {
		a.Services = started
	}
	cause, err := p.Follow(ctx, a.LogOptions, a.abortsOn)
	code := exitInterrupted
	switch {
	case ctx.Err() != nil:
		fmt.Fprintln(c.ErrOut, "Gracefully stopping... (press Ctrl+C again to stop waiting)")
	case err != nil || cause == nil:
		return err
	default:
		fmt.Fprintln(c.ErrOut, "Aborting on container exit...")
		code = cause.Code
	}
	ctx, stop := signal.NotifyContext(context.WithoutCancel(ctx), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := p.Stop(ctx, started, grace); err != nil {
		return err
	}
	return exitWith(code)
}

// abortsOn reports whether the exit of a container stops all others.
func (a attachFlags) abortsOn(e deploy.Exit) bool {
	switch {
	case e.Service == a.exitCodeFrom:
		return true
	case a.abortOnFailure && e.Code != 0:
		return true
	default: // with --exit-code-from, the command has to wait for that service
		return a.abortOnExit && a.exitCodeFrom == ""
	}
}

func (c *composeCommands) down() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "down [SERVICE…]",
		Short: "Stop and remove the services",
		Long: "Stop and remove the services. The volumes stay, so the next `up` finds the data.\n\n" +
			"With -v, the claims of named and anonymous volumes go to the trash, from which `wherry restore` brings " +
			"them back for seven days. External volumes, and claims that were bind mounts, always stay.",
	}
	var o deploy.DownOptions
	f := cmd.Flags()
	freeVerbosityLetter(f)
	f.BoolVarP(&o.Volumes, "volumes", "v", false, "move the data of the volumes to the trash")
	f.BoolVar(&o.RemoveOrphans, "remove-orphans", false, "also remove the services that the file no longer has")
	f.BoolVarP(&o.Yes, "yes", "y", false, "do not ask before data go to the trash")
	grace := graceFlag(cmd)
	cmd.RunE = c.withFileIfAny(allArguments, func(ctx context.Context, p *deploy.Project, file *project.Project, services []string) error {
		o.Grace = grace()
		if file != nil {
			o.Services = append([]string{}, file.ServiceNames()...)
			o.Known = slices.AppendSeq([]string{}, maps.Keys(file.AllServices()))
			o.Declared = declaredVolumes(file)
		}
		if len(services) > 0 {
			o.Services = services
		}
		o.RemoveOrphans = o.RemoveOrphans && file != nil
		return p.Down(ctx, o)
	})
	return cmd
}

// declaredVolumes returns the value of deploy.DownOptions.Declared, which is not nil even if the file has no volumes.
func declaredVolumes(file *project.Project) []string {
	names := []string{}
	for _, v := range file.Volumes {
		if !v.External {
			names = append(names, v.Name)
		}
	}
	return names
}

func (c *composeCommands) pull() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "pull [SERVICE…]",
		Short: "Pull the services' images on the project's node",
		Long:  "Pull the services' images on the project's node. The next `up` replaces the containers whose images have changed.",
	}
	var o deploy.UpOptions
	f := cmd.Flags()
	f.StringVar(&o.Node, "node", "", "node on which to pull; default: the node that `up` would choose")
	f.BoolVarP(&o.QuietPull, "quiet", "q", false, "pull without printing the images' names")
	withDependencies := f.Bool("include-deps", false, "also pull the images of the services' dependencies")
	ignoreBuildable := f.Bool("ignore-buildable", false, "leave out the images that can be built")
	ignoreFailures := f.Bool("ignore-pull-failures", false, "only warn of images that cannot be pulled")
	cmd.RunE = c.withFile(allArguments, func(ctx context.Context, p *deploy.Project, file *project.Project, services []string) error {
		o.Services = services
		o.NoDeps = !*withDependencies
		return p.Pull(ctx, file, deploy.PullOptions{UpOptions: o, IgnoreBuildable: *ignoreBuildable, IgnoreFailures: *ignoreFailures})
	})
	return cmd
}
