//go:build linux

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/testbed"
)

// testbedCommands holds what the commands below `wherry testbed` share.
type testbedCommands struct {
	*console
	name, dir string
	quiet     bool
}

func testbedCommand(streams *console) *cobra.Command {
	c := &testbedCommands{console: streams}
	root := &cobra.Command{
		Use:   "testbed",
		Short: "Create a test cluster on this machine, and inject faults",
		Long: `Create a test cluster on this machine, and inject faults.

A host is a set of namespaces with its own /run, /etc, /var and /root/.kube, and with a
link to a virtual switch that is isolated from all other networks. Hosts c1, c2 … run
controld, n1, n2 … run noded, and client has the administrator's kubeconfig. The testbed
does not touch this machine's network, and down removes all of it. Needs root.`,
		Example: `  # Three members, two nodes, ready to use
  wherry testbed up

  # Use it
  wherry testbed exec client -- wherry get nodes
  wherry testbed load web.tar

  # Inject faults
  wherry testbed kill c1
  wherry testbed power-off n2
  wherry testbed cut n1

  # Repair it, then remove it
  wherry testbed start c1
  wherry testbed power-on n2
  wherry testbed heal n1
  wherry testbed down`,
	}
	flags := root.PersistentFlags()
	flags.StringVar(&c.name, "name", testbed.DefaultName, "the testbed's name")
	flags.StringVar(&c.dir, "testbed-dir", defaultDir(), "directory of the testbeds ($WHERRY_TESTBED_DIR)")
	flags.BoolVarP(&c.quiet, "quiet", "q", false, "do not print progress")
	root.AddCommand(
		c.up(), c.down(), c.status(), c.exec(), c.logs(),
		c.onDaemon("start", "Start a host's daemon and wait until it is ready", (*testbed.Testbed).Start),
		c.onDaemon("stop", "Stop a host's daemon with SIGTERM and wait until it exits", (*testbed.Testbed).Stop),
		c.onDaemon("kill", "Kill a host's daemon with SIGKILL", (*testbed.Testbed).Kill),
		c.onHost("power-off", "Cut a host's power: all its processes are killed at once",
			(*testbed.Testbed).PowerOff),
		c.onHost("power-on", "Power on a host and start its daemon", (*testbed.Testbed).PowerOn),
		c.onHost("cut", "Disconnect a host from the network", (*testbed.Testbed).Cut),
		c.onHost("heal", "Reconnect a host to the network", (*testbed.Testbed).Heal),
		c.onHost("renumber", "Change a host's IP address, as a new DHCP lease can",
			(*testbed.Testbed).Renumber),
		c.add(), c.load(),
	)
	return root
}

// open opens the testbed, which reports its progress on stderr.
func (c *testbedCommands) open() (*testbed.Testbed, error) {
	t, err := testbed.Open(c.dir, c.name)
	if err != nil {
		return nil, err
	}
	return t.WithProgress(c.steps()), nil
}

func (c *testbedCommands) steps() func(string) {
	begun := time.Now()
	return func(step string) {
		if !c.quiet {
			fmt.Fprintf(c.ErrOut, "%6.2fs  %s\n", time.Since(begun).Seconds(), step)
		}
	}
}

func (c *testbedCommands) up() *cobra.Command {
	o := testbed.Options{Settings: true}
	var disk resource.QuantityValue
	cmd := &cobra.Command{
		Use:     "up",
		Short:   "Create a testbed and wait until all its nodes are Ready",
		Args:    cobra.NoArgs,
		Example: "  wherry testbed up\n  wherry testbed up --name small --members 1 --nodes 1",
		RunE: run(func(ctx context.Context, _ []string) error {
			o.Name = c.name
			o.Dir = c.dir
			o.Progress = c.steps()
			o.Disk = disk.Value()
			self, err := os.Executable()
			if err != nil {
				return err
			}
			o.Init = self
			o.Bin = cmp.Or(o.Bin, filepath.Dir(self))
			t, err := testbed.Up(ctx, o)
			if err != nil && t != nil {
				return fmt.Errorf("%w\nThe incomplete testbed is kept for inspection; "+
					"`wherry testbed down --name %s` removes it", err, c.name)
			} else if err != nil {
				return err
			}
			fmt.Fprintf(c.Out, "testbed %s is up: `wherry testbed exec %sclient -- wherry get nodes`\n",
				c.name, c.sameFlags())
			return nil
		}),
	}
	cmd.Flags().IntVar(&o.Members, "members", 3, "number of hosts that run controld")
	cmd.Flags().IntVar(&o.Nodes, "nodes", 2, "number of hosts that run noded")
	cmd.Flags().StringVar((*string)(&o.Families), "families", string(testbed.IPv4),
		"address families of hosts, pods and services: ipv4, ipv6 or dual")
	cmd.Flags().Var(&disk, "disk",
		"size of a separate file system for /var of each member and node, such as 512Mi")
	cmd.Flags().StringVar(&o.FileSystem, "file-system", "",
		"type of the file system of --disk: ext4 (the default), or xfs, which can clone files and needs 300Mi")
	cmd.Flags().StringVar(&o.Bin, "bin", "",
		"directory of the programs (controld, noded, ingressd, …); default: that of this program")
	cmd.Flags().DurationVar(&o.ReadyTimeout, "timeout", 90*time.Second,
		"how long to wait for each daemon and for the nodes")
	cmd.Flags().BoolVar(&o.HostsOnly, "hosts-only", false, "create the hosts, but no cluster on them")
	return cmd
}

// sameFlags returns the flags with which other commands find the same testbed.
func (c *testbedCommands) sameFlags() string {
	flags := ""
	if c.dir != defaultDir() {
		flags = "--testbed-dir " + c.dir + " "
	}
	if c.name != testbed.DefaultName {
		flags += "--name " + c.name + " "
	}
	return flags
}

func defaultDir() string { return cmp.Or(os.Getenv("WHERRY_TESTBED_DIR"), testbed.DefaultDir) }

func (c *testbedCommands) down() *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:   "down",
		Short: "Remove a testbed and everything in it, in any state",
		Args:  cobra.NoArgs,
		RunE: run(func(ctx context.Context, _ []string) error {
			known, err := testbed.Names(c.dir)
			if err != nil {
				return err
			}
			names := []string{c.name}
			if all {
				names = known
			}
			for _, name := range names {
				if err := testbed.Down(ctx, c.dir, name); err != nil {
					return err
				}
				if slices.Contains(known, name) {
					fmt.Fprintf(c.Out, "testbed %s is down\n", name)
				} else { // its directory may have been lost, so Down has searched for remains anyway
					fmt.Fprintf(c.Out, "there was no testbed %q in %s; there are: %v\n", name, c.dir, known)
				}
			}
			return nil
		}),
	}
	cmd.Flags().BoolVar(&all, "all", false, "remove every testbed")
	return cmd
}

func (c *testbedCommands) status() *cobra.Command {
	var output outputFormat
	cmd := &cobra.Command{
		Use:     "status",
		Short:   "Show the hosts and their daemons",
		Args:    cobra.NoArgs,
		PreRunE: func(*cobra.Command, []string) error { return output.validate() },
		RunE: run(func(ctx context.Context, _ []string) error {
			t, err := c.open()
			if err != nil {
				return err
			}
			hosts, err := t.Status(ctx)
			if err != nil {
				return err
			}
			if output.isJSON() {
				return c.printJSON(hosts)
			}
			return c.printHosts(hosts)
		}),
	}
	output.addFlag(cmd)
	return cmd
}

func (c *testbedCommands) printHosts(hosts []testbed.HostStatus) error {
	w := newTable(c.Out)
	fmt.Fprintln(w, "HOST\tADDRESS\tPOWER\tNETWORK\tDAEMON\tPID\tPROCESSES")
	for _, h := range hosts {
		power := "on"
		if !h.On {
			power = "off"
		}
		network := "joined"
		if h.Cut {
			network = "cut"
		}
		pid := ""
		if h.MachinePid != 0 {
			pid = fmt.Sprint(h.MachinePid)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%d\n",
			h.Name, h.Address, power, network, daemonState(h), pid, h.Processes)
	}
	return w.Flush()
}

func daemonState(h testbed.HostStatus) string {
	var out []string
	for _, d := range h.Daemons {
		switch age := time.Since(d.Since).Round(time.Second); {
		case d.Ready:
			out = append(out, fmt.Sprintf("%s ready, started %v ago", d.Name, age))
		case d.Running:
			out = append(out, fmt.Sprintf("%s starting for %v", d.Name, age))
		default:
			out = append(out, fmt.Sprintf("%s ended %s %v ago", d.Name, d.Exit, age))
		}
	}
	return strings.Join(out, "; ")
}

func (c *testbedCommands) exec() *cobra.Command {
	return &cobra.Command{
		Use:         "exec HOST -- COMMAND…",
		Short:       "Run a command on a host",
		Args:        cobra.MinimumNArgs(2),
		Annotations: map[string]string{ownsTerminal: "true"},
		Long: "Run a command on a host, in the current directory if it exists there. " +
			"Input, output, terminal and exit code are passed through; the environment is the host's.",
		Example: "  wherry testbed exec client -- wherry apply -f web.yaml\n" +
			"  wherry testbed exec n1 -- bash",
		RunE: func(_ *cobra.Command, args []string) error {
			t, err := c.open()
			if err != nil {
				return err
			}
			// The terminal sends the interrupt to the command too, which decides how to
			// react.
			quiet := make(chan os.Signal, 1)
			signal.Notify(quiet, os.Interrupt, syscall.SIGQUIT)
			defer signal.Stop(quiet)
			ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGHUP)
			defer stop()
			dir, _ := os.Getwd()
			var env []string
			if term := os.Getenv("TERM"); term != "" {
				env = append(env, "TERM="+term)
			}
			err = t.Run(ctx, args[0], testbed.Command{
				Argv:   args[1:],
				Env:    env,
				Dir:    dir,
				Stdin:  c.In,
				Stdout: c.raw.Out,
				Stderr: c.raw.ErrOut,
			})
			var exit *testbed.ExitError
			if errors.As(err, &exit) {
				return exitCode(exit.Code) // the command has printed the reason
			}
			return err
		},
	}
}

// exitCode is an error that makes the process exit with a command's code and print
// nothing.
type exitCode int

// Error returns the empty string, so nothing is printed.
func (exitCode) Error() string { return "" }

// String returns the same as Error.
func (exitCode) String() string { return "" }

// Exited reports that the command has exited with a code.
func (exitCode) Exited() bool { return true }

// ExitStatus returns the exit code.
func (e exitCode) ExitStatus() int { return int(e) }

func (c *testbedCommands) logs() *cobra.Command {
	return &cobra.Command{
		Use:   "logs HOST",
		Short: "Print the log of a host's daemon",
		Args:  cobra.ExactArgs(1),
		RunE: run(func(_ context.Context, args []string) error {
			t, err := c.open()
			if err != nil {
				return err
			}
			return t.Logs(args[0], c.line.above(c.raw.Out))
		}),
	}
}

func (c *testbedCommands) onDaemon(
	verb, short string, do func(*testbed.Testbed, context.Context, string, string) error,
) *cobra.Command {
	return &cobra.Command{
		Use:   verb + " HOST [controld|noded]",
		Short: short,
		Args:  cobra.RangeArgs(1, 2),
		RunE: run(func(ctx context.Context, args []string) error {
			t, err := c.open()
			if err != nil {
				return err
			}
			return do(t, ctx, args[0], strings.Join(args[1:], ""))
		}),
	}
}

func (c *testbedCommands) onHost(
	verb, short string, do func(*testbed.Testbed, context.Context, string) error,
) *cobra.Command {
	return &cobra.Command{
		Use:   verb + " HOST…",
		Short: short,
		Args:  cobra.MinimumNArgs(1),
		RunE: run(func(ctx context.Context, hosts []string) error {
			t, err := c.open()
			if err != nil {
				return err
			}
			for _, h := range hosts {
				if err := do(t, ctx, h); err != nil {
					return err
				}
			}
			return nil
		}),
	}
}

func (c *testbedCommands) add() *cobra.Command {
	return &cobra.Command{
		Use:       "add member|node",
		Short:     "Create another host and join it to the cluster",
		Args:      cobra.ExactArgs(1),
		ValidArgs: []string{string(testbed.RoleMember), string(testbed.RoleNode)},
		RunE: run(func(ctx context.Context, args []string) error {
			role := testbed.Role(args[0])
			if role.Daemon() == "" {
				return fmt.Errorf("a host's role must be member or node, not %q", args[0])
			}
			t, err := c.open()
			if err != nil {
				return err
			}
			m, err := t.Add(ctx, role)
			if err != nil {
				return err
			}
			fmt.Fprintf(c.Out, "host %s has joined\n", m.Name)
			return nil
		}),
	}
}

func (c *testbedCommands) load() *cobra.Command {
	return &cobra.Command{
		Use:   "load IMAGE.tar…",
		Short: "Load images from archives onto every node",
		Args:  cobra.MinimumNArgs(1),
		Long: "Load images from archives (an OCI layout in a tar file, or what `docker save` writes; all " +
			"tags in it) onto every node.",
		RunE: run(func(ctx context.Context, files []string) error {
			t, err := c.open()
			if err != nil {
				return err
			}
			return t.Load(ctx, files...)
		}),
	}
}
