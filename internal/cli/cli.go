// Package cli implements the command wherry: all kubectl commands, from k8s.io/kubectl, and the
// commands for managing the cluster. All of them follow kubectl's conventions for finding the
// kubeconfig, reporting errors and exit codes.
package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	componentcli "k8s.io/component-base/cli"
	"k8s.io/component-base/logs"
	"k8s.io/kubectl/pkg/cmd"
	"k8s.io/kubectl/pkg/cmd/plugin"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/wherry-project/wherry/internal/cli/startup"
	_ "github.com/wherry-project/wherry/internal/cli/startup/composeinit" // acts before main
)

// AdminKubeconfig is the kubeconfig that every member writes and renews. It is used if no other kubeconfig
// is configured or found.
//
//reference:file
const AdminKubeconfig = "/etc/wherry/admin.kubeconfig"

// Main runs the command line and does not return: kubectl's commands exit the process
// with their own codes. version is the version of the program.
func Main(version string, args []string) {
	if path := fallback(os.Getenv, AdminKubeconfig); path != "" {
		os.Setenv("KUBECONFIG", path) // the only setting that all kubectl commands read
	}
	// As in kubectl's main: the level of -v must be set before the commands are
	// created.
	verbosity := cmd.GetLogVerbosity(args)
	if startup.RunsCompose() { // -v belongs to `down`, or to a container's command
		verbosity = "0"
	}
	logs.GlogSetter(verbosity) //nolint:errcheck // the flag itself reports an invalid level
	if verbosity == "0" {
		quietDiscovery()
	}
	streams := genericiooptions.IOStreams{In: os.Stdin, Out: os.Stdout, ErrOut: os.Stderr}
	cmdutil.BehaviorOnFatal(fatal)
	ran, err := runAlone(version, streams, args)
	if !ran {
		err = componentcli.RunNoErrOutput(New(version, streams, args))
	}
	cmdutil.CheckErr(err)
	os.Exit(0)
}

// quietDiscovery suppresses the log line for each failed discovery attempt at an
// unreachable server; the command itself reports the error.
func quietDiscovery() {
	log := utilruntime.ErrorHandlers[0]
	utilruntime.ErrorHandlers[0] = func(ctx context.Context, err error, msg string, keysAndValues ...any) {
		if msg != "Couldn't get current server API group list" {
			log(ctx, err, msg, keysAndValues...)
		}
	}
}

// fallback returns the administrator's kubeconfig if kubectl would find no other, and
// "" otherwise.
func fallback(getenv func(string) string, admin string) string {
	if getenv("KUBECONFIG") != "" {
		return ""
	}
	if _, err := os.Stat(filepath.Join(getenv("HOME"), ".kube", "config")); err == nil {
		return ""
	}
	f, err := os.Open(admin)
	if err != nil {
		return "" // missing, or not readable by this user
	}
	f.Close()
	return admin
}

// New returns the root command for args; args[0] is the program's name.
func New(version string, streams genericiooptions.IOStreams, args []string) *cobra.Command {
	c := newConsole(streams)
	root := rootCommand(c, version, streams, args)
	// As in Docker, `compose -f FILE logs -f` has two flags -f, so each command parses the flags that follow it.
	root.TraverseChildren = isCompose(root, args[1:])
	sub, _, err := root.Find(args[1:])
	if err != nil || c.line.terminal == nil || !slices.Contains(waiting, sub.CommandPath()) {
		return root // other commands, such as exec, need the terminal itself
	}
	root = rootCommand(c, version, c.aboveLine(), args)
	sub, _, _ = root.Find(args[1:])
	c.showWaiting(sub)
	return root
}

// rootCommand returns all commands. kubectl's commands write to streams.
func rootCommand(c *console, version string, streams genericiooptions.IOStreams, args []string) *cobra.Command {
	flags := configFlags(streams)
	options := cmd.KubectlOptions{Arguments: args, ConfigFlags: flags, IOStreams: streams}
	// Plugins must not replace Wherry's own commands. A plugin's name comes first, but an own command may
	// follow a flag.
	if len(args) > 1 && !isOwn(args[1]) && !strings.HasPrefix(args[1], "-") {
		prefixes := append([]string{"wherry"}, plugin.ValidPluginFilenamePrefixes...)
		options.PluginHandler = cmd.NewDefaultPluginHandler(prefixes)
	}
	root := cmd.NewDefaultKubectlCommandWithArgs(options)
	rebrand(root)
	root.Use = "wherry"
	root.Short = "wherry controls a Wherry cluster"
	root.Long = "wherry controls a Wherry cluster: all of kubectl's commands, and the cluster's own."
	s := newSession(c, flags)
	groups := templates.CommandGroups{{Message: "Wherry's Own Commands:"}}
	for _, own := range ownCommands(version) {
		groups[0].Commands = append(groups[0].Commands, own.build(s))
	}
	groups.Add(root)
	addEndedLogs(root, s)
	completeSuggestions(root)
	addVersion(root, version, streams)
	showFirst(root, groups)
	return root
}

// run returns a cobra RunE function whose ctx is cancelled by an interrupt. main does not do this
// for all commands, because kubectl's commands rely on the signal's default action.
func run(f func(ctx context.Context, args []string) error) func(*cobra.Command, []string) error {
	return func(_ *cobra.Command, args []string) error {
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
		defer stop()
		err := explain(f(ctx, args))
		if ctx.Err() != nil && errors.Is(err, context.Canceled) {
			return errors.New(strings.ReplaceAll(err.Error(), context.Canceled.Error(), "interrupted"))
		}
		return err
	}
}

// rebranded replaces the word kubectl. It runs for every help text at each start, for which a regular expression is too slow.
func rebranded(text string) string {
	before, after, found := strings.Cut(text, "kubectl")
	if !found {
		return text
	}
	begins := before == "" || strings.ContainsAny(before[len(before)-1:], " \t\n`'\"(")
	ends := after == "" || strings.ContainsAny(after[:1], " `'\")")
	if begins && ends {
		return before + "wherry" + rebranded(after)
	}
	return before + "kubectl" + rebranded(after)
}

// rebrand replaces kubectl's name with wherry in examples and help texts.
func rebrand(c *cobra.Command) {
	c.Long = rebranded(c.Long)
	c.Example = rebranded(c.Example)
	usage := func(f *pflag.Flag) { f.Usage = rebranded(f.Usage) }
	c.Flags().VisitAll(usage)
	c.PersistentFlags().VisitAll(usage)
	for _, sub := range c.Commands() {
		rebrand(sub)
	}
}

// showInherited adds root's persistent flags to the help of each subcommand, because
// kubectl's template omits inherited flags.
func showInherited(root *cobra.Command) {
	for _, sub := range root.Commands() {
		sub.DisableFlagsInUseLine = true // the template prints [options] itself
		root.PersistentFlags().VisitAll(func(f *pflag.Flag) {
			shown := *f
			if sub.HasSubCommands() {
				sub.PersistentFlags().AddFlag(&shown)
			} else {
				sub.Flags().AddFlag(&shown)
			}
		})
		showInherited(sub)
	}
}

// rejectUnknown makes an unknown subcommand an error. cobra would print the help, with exit code 0.
func rejectUnknown(group *cobra.Command) {
	var names []string
	for _, sub := range group.Commands() {
		rejectUnknown(sub)
		if sub.IsAvailableCommand() {
			names = append(names, sub.Name())
		}
	}
	if !group.HasSubCommands() {
		showUsage(group)
		return
	}
	if !group.Runnable() {
		group.DisableFlagsInUseLine = true
		group.FParseErrWhitelist.UnknownFlags = true // in `image load -i FILE`, the mistake is the command
		group.RunE = func(c *cobra.Command, _ []string) error { return c.Help() }
	}
	group.Args = func(c *cobra.Command, args []string) error {
		if len(args) == 0 {
			return nil
		}
		suggestion := ""
		if meant := suggest(c, args[0]); meant != "" {
			suggestion = "\n\nDid you mean this?\n\t" + meant
		}
		return fmt.Errorf("unknown command %q for %q: use one of %s%s",
			args[0], c.CommandPath(), strings.Join(names, ", "), suggestion)
	}
}

// completeSuggestions rejects unknown subcommands where kubectl accepts them, and adds root's commands for
// the words that other tools have there.
func completeSuggestions(root *cobra.Command) {
	moved := map[string]string{
		"join":      "cluster join",
		"init":      "cluster create",
		"dashboard": "ui",
		"ps":        "compose ps",
		"ls":        "compose ls",
		"up":        "compose up",
		"down":      "compose down",
		"start":     "compose start",
		"stop":      "compose stop",
		"restart":   "compose restart",
		"pull":      "compose pull",
		"token":     "cluster token",
	}
	for word, meant := range moved {
		root.AddCommand(&cobra.Command{
			Use:                word,
			Hidden:             true,
			DisableFlagParsing: true,
			RunE: func(*cobra.Command, []string) error {
				return fmt.Errorf("unknown command %q for \"wherry\"\n\nDid you mean this?\n\twherry %s",
					word, meant)
			},
		})
	}
	for _, group := range root.Commands() {
		if group.Name() == "certificate" {
			group.Run = nil // prints the help
			rejectUnknown(group)
		}
	}
}

// showUsage adds the usage line to the error for a wrong number of arguments.
func showUsage(leaf *cobra.Command) {
	if check := leaf.Args; check != nil {
		leaf.Args = func(c *cobra.Command, args []string) error {
			if err := check(c, args); err != nil {
				return fmt.Errorf("%w\nusage: %s", err, c.UseLine())
			}
			return nil
		}
	}
}

// suggest returns the subcommand of group that a user probably means by name: a misspelling, or the word of
// another tool.
func suggest(group *cobra.Command, name string) string {
	synonyms := map[string]string{
		"load": "import", "save": "export", "delete": "remove", "rmi": "remove", "get": "list", "show": "list",
		"init": "create", "install": "create", "add": "join", "status": "members", "info": "members",
	}
	group.SuggestionsMinimumDistance = 2
	for _, candidate := range append([]string{synonyms[name]}, group.SuggestionsFor(name)...) {
		for _, sub := range group.Commands() {
			if sub.Name() == candidate {
				return sub.CommandPath()
			}
		}
	}
	return ""
}

// showFirst lists groups before kubectl's own in the help of root.
func showFirst(root *cobra.Command, groups templates.CommandGroups) {
	help := root.HelpFunc()
	root.SetHelpFunc(func(c *cobra.Command, args []string) {
		if c != root {
			help(c, args)
			return
		}
		out := root.OutOrStdout()
		fmt.Fprintln(out, root.Long)
		for _, g := range groups {
			fmt.Fprintf(out, "\n%s\n", g.Message)
			for _, sub := range g.Commands {
				fmt.Fprintf(out, "  %-15s %s\n", sub.Name(), sub.Short)
				sub.Hidden = true // kubectl would list the command under "Other Commands"
			}
		}
		var kubectl strings.Builder
		root.Long = ""
		root.Short = ""
		root.SetOut(&kubectl)
		help(root, args)
		text := strings.Replace(kubectl.String(), "Subcommands provided by plugins:\n\n", "", 1)
		fmt.Fprintf(out, "\n%s\n", strings.TrimSpace(text))
	})
}
