package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"k8s.io/client-go/rest"
	utilexec "k8s.io/client-go/util/exec"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/cli/compose/deploy"
	"github.com/wherry-project/wherry/internal/cli/compose/docker"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

// composeCommands holds what the commands below `wherry compose` share.
type composeCommands struct {
	*session
	address string // --grpc-address
	files   project.Options
	// callsGRPC means that the command always calls gRPC, so open connects at once instead of at the first call.
	callsGRPC bool
}

func composeCommand(s *session) *cobra.Command {
	c := &composeCommands{session: s}
	root := &cobra.Command{
		Use:   "compose",
		Short: "Run applications from Docker Compose files",
		Long: "Run applications from unmodified Docker Compose files, with the commands and flags of `docker compose`. " +
			"A project runs on one node. `wherry backup` backs up its volumes, its own files, " +
			"and the directories below it to which services write.\n\n" +
			"As with Docker, the flags that select the project come before the command. " +
			"-n puts the project into a namespace of your choice. These commands need the administrator's kubeconfig.",
		Example:               "  wherry compose up -d\n  wherry compose -f photos.yaml logs -f server",
		DisableFlagsInUseLine: true,
		RunE:                  func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	f := root.Flags()
	f.StringArrayVarP(&c.files.Files, "file", "f", nil, "Compose files; - is standard input; default: compose.yaml here or in a parent")
	f.StringVarP(&c.files.Name, "project-name", "p", "", "project name; default: the file's `name`, or the name of its directory")
	f.StringVar(&c.files.Directory, "project-directory", "", "directory of relative paths; default: that of the first file")
	f.StringArrayVar(&c.files.EnvFiles, "env-file", nil, "files with variables; default: .env")
	f.StringArrayVar(&c.files.Profiles, "profile", nil, "profiles to enable")
	grpcAddressFlag(root.PersistentFlags(), &c.address)
	root.AddCommand(c.up(), c.down(), c.ps(), c.logs(), c.exec(), c.runOnce(), c.cp(), c.restart(), c.stop(), c.start(),
		c.rm(), c.port(), c.pull(), c.config(), c.convert(), c.ls(), c.history(), c.restore())
	refuseUnsupported(root)
	return root
}

// isCompose reports whether args, without the program's name, call `wherry compose`.
func isCompose(root *cobra.Command, args []string) bool {
	sub, _, err := root.Find(args)
	return err == nil && strings.HasPrefix(sub.CommandPath()+" ", root.Name()+" compose ")
}

// load reads the project's files. The profiles of the named services are enabled.
func (c *composeCommands) load(ctx context.Context, services []string) (*project.Project, error) {
	o := c.files
	o.Services = services
	o.Environ = os.Environ()
	o.Stdin = c.In
	o.CacheDir, _ = cacheDir() // without a home directory, there is no cache
	file, err := project.Load(ctx, o)
	if err != nil {
		return nil, err
	}
	c.warnAll(file.Warnings)
	return file, nil
}

// withFile is run for a command that needs the project's files and the cluster. services returns the services among the
// arguments.
func (c *composeCommands) withFile(
	services func(args []string) []string, f func(context.Context, *deploy.Project, *project.Project, []string) error,
) func(*cobra.Command, []string) error {
	return run(func(ctx context.Context, args []string) error {
		c.callsGRPC = true // for the images
		var file *project.Project
		load := func() (name string, err error) {
			if file, err = c.load(ctx, services(args)); err != nil {
				return "", err
			}
			return file.Name, nil
		}
		return c.open(ctx, load, func(p *deploy.Project) error { return f(ctx, p, file, args) })
	})
}

// withName is withFile for a command that needs only the project's name.
func (c *composeCommands) withName(
	services func(args []string) []string, f func(context.Context, *deploy.Project, []string) error,
) func(*cobra.Command, []string) error {
	withoutFile := func(ctx context.Context, p *deploy.Project, _ *project.Project, args []string) error {
		return f(ctx, p, args)
	}
	return func(cmd *cobra.Command, args []string) error {
		c.files.NameOnly = true
		return c.withFileIfAny(services, withoutFile)(cmd, args)
	}
}

// withFileIfAny is withFile for a command that also works with the project's name alone. The file is then nil.
func (c *composeCommands) withFileIfAny(
	services func(args []string) []string, f func(context.Context, *deploy.Project, *project.Project, []string) error,
) func(*cobra.Command, []string) error {
	return run(func(ctx context.Context, args []string) error {
		var file *project.Project
		load := func() (name string, err error) {
			name, file, err = c.findName(ctx, services(args))
			return name, err
		}
		return c.open(ctx, load, func(p *deploy.Project) error { return f(ctx, p, file, args) })
	})
}

// findName returns the project's name, and its files if it had to read them.
func (c *composeCommands) findName(ctx context.Context, services []string) (name string, file *project.Project, err error) {
	name = c.files.Name
	if name == "" || len(c.files.Files) > 0 {
		file, err = c.load(ctx, services)
		name = os.Getenv("COMPOSE_PROJECT_NAME")
		if err == nil {
			name = file.Name
		} else if name == "" || !errors.Is(err, project.ErrNoFile) {
			return "", nil, err
		}
	}
	if name == "" || name != loader.NormalizeProjectName(name) {
		return "", nil, loader.InvalidProjectNameErr(name)
	}
	return name, file, nil
}

func noArguments([]string) []string        { return nil }
func allArguments(args []string) []string  { return args }
func firstArgument(args []string) []string { return args[:1] }

// portWait covers the time for which a node keeps a port for a program that has ended, such as Docker's proxy.
const portWait = 20 * time.Second

// open calls do with a project in the cluster. load returns the project's name, and runs while open connects. Its error
// takes precedence.
func (c *composeCommands) open(ctx context.Context, load func() (name string, err error), do func(*deploy.Project) error) error {
	var name string
	loading, dialing := errgroup.WithContext(ctx)
	loading.Go(func() (err error) {
		name, err = load()
		return err
	})
	conn, err := c.connect(c.address)
	if err != nil {
		return cmp.Or(loading.Wait(), err)
	}
	defer conn.Close()
	if c.callsGRPC {
		conn.Connect()
	}
	config, err := c.projectConfig(dialing, conn)
	if err := cmp.Or(loading.Wait(), err); err != nil {
		return err
	}
	config.Name = name
	config.Named = *c.flags.Namespace != ""
	config.Namespace = cmp.Or(*c.flags.Namespace, translate.Namespace(name))
	return do(deploy.New(*config))
}

// projectConfig returns the configuration of a project, without its names.
func (c *composeCommands) projectConfig(ctx context.Context, conn *grpc.ClientConn) (*deploy.Config, error) {
	kube, err := c.kubeClient()
	if err != nil {
		return nil, err
	}
	// This first request goes alone. Until a connection exists, each concurrent request would open one of its own.
	domain, err := c.clusterDomain(ctx)
	if err != nil {
		return nil, err
	}
	objects, err := dynamicClient(c.flags)
	if err != nil {
		return nil, err
	}
	host, err := c.thisHost()
	if err != nil {
		return nil, err
	}
	images := wherryv1.NewImagesClient(conn)
	return &deploy.Config{
		Kube:          kube,
		Dynamic:       objects,
		Images:        images,
		Pods:          wherryv1.NewPodsClient(conn),
		History:       wherryv1.NewHistoryClient(conn),
		ClusterDomain: domain,
		ImportImage: func(ctx context.Context, nodes []string, archive io.Reader) error {
			return (&imageCommands{session: c.session, nodes: nodes}).importFrom(ctx, images, archive, "the image")
		},
		ImportFiles: c.importFiles,
		SavedData: func(ctx context.Context, namespace string) ([]string, error) {
			return c.dataWithHistory(ctx, wherryv1.NewHistoryClient(conn), namespace)
		},
		HasBackups: func(ctx context.Context) (bool, error) {
			return hasBackups(ctx, wherryv1.NewBackupsClient(conn))
		},
		Host:       host,
		Engine:     docker.Find(),
		Out:        c.aboveLine().Out,
		ErrOut:     c.ErrOut,
		Progress:   func(label string) deploy.Progress { return c.transfer(label) },
		Ask:        c.asker(),
		ConsentKey: sync.OnceValues(consentKey),
		PortWait:   portWait,
		SteadyTime: 10 * time.Second,
	}, nil
}

// clusterDomain reads the cluster's DNS domain from the server's certificate. It returns "" if that lacks the domain.
func (s *session) clusterDomain(ctx context.Context) (string, error) {
	config, err := s.flags.ToRESTConfig()
	if err != nil {
		return "", err
	}
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return "", err
	}
	server, _, err := rest.DefaultServerUrlFor(config)
	if err != nil {
		return "", err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, server.JoinPath("version").String(), nil)
	if err != nil {
		return "", err
	}
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.TLS == nil {
		return "", nil
	}
	for _, name := range response.TLS.PeerCertificates[0].DNSNames {
		if domain, ok := strings.CutPrefix(name, "kubernetes.default.svc."); ok {
			return domain, nil
		}
	}
	return "", nil
}

// exitInterrupted is the exit code of a shell's command after SIGINT.
const exitInterrupted = 130

// exitWith returns the error that ends the process with a code and no message, or nil for 0.
func exitWith(code int) error {
	if code == 0 {
		return nil
	}
	return utilexec.CodeExitError{Err: errors.New(""), Code: code}
}

// graceFlag adds the flag --timeout, and returns a function that returns its value, or nil if it was not given.
func graceFlag(cmd *cobra.Command) func() *int64 {
	seconds := cmd.Flags().Int64P("timeout", "t", 0, "seconds after which stopping containers are killed; default: stop_grace_period")
	return func() *int64 {
		if !cmd.Flags().Changed("timeout") {
			return nil
		}
		return seconds
	}
}

// freeVerbosityLetter hides kubectl's flag -v from a command, which needs the letter.
func freeVerbosityLetter(f *pflag.FlagSet) {
	f.Int("v", 0, "")
	f.Lookup("v").Hidden = true
}

// checkChoice returns an error unless a flag has one of the allowed values.
func checkChoice(flag, value string, allowed ...string) error {
	if !slices.Contains(allowed, value) {
		return fmt.Errorf("--%s must be one of %s, not %q", flag, strings.Join(allowed, ", "), value)
	}
	return nil
}
