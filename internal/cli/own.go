package cli

import (
	"errors"
	"io/fs"
	"os"
	"slices"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/cli-runtime/pkg/printers"
	"k8s.io/client-go/rest"
	componentcli "k8s.io/component-base/cli"
	"k8s.io/kubectl/pkg/kuberc"
)

// ownCommand is a command of Wherry that kubectl lacks.
type ownCommand struct {
	name   string
	create func(*session) *cobra.Command
}

// ownCommands returns the commands in the order of the help.
func ownCommands(version string) []ownCommand {
	return []ownCommand{
		{"compose", composeCommand},
		{"status", statusCommand},
		{"why", whyCommand},
		{"ui", uiCommand},
		{"alerts", alertsCommand},
		{"report", func(s *session) *cobra.Command { return reportCommand(s, version) }},
		{"cluster", clusterCommand},
		{"user", userCommand},
		{"doctor", doctorCommand},
		{"backup", backupCommand},
		{"history", historyCommand},
		{"restore", restoreCommand},
		{"volume", volumeCommand},
		{"ingress", ingressCommand},
		{"net", netCommand},
		{"image", imageCommand},
		{"testbed", func(s *session) *cobra.Command { return testbedCommand(s.console) }},
	}
}

// isOwn reports whether name is one of Wherry's own commands.
func isOwn(name string) bool {
	return slices.ContainsFunc(ownCommands(""), func(c ownCommand) bool { return c.name == name })
}

func (o ownCommand) build(s *session) *cobra.Command {
	command := o.create(s)
	s.showProgress(command)
	showInherited(command)
	rejectUnknown(command)
	return command
}

func configFlags(streams genericiooptions.IOStreams) *genericclioptions.ConfigFlags {
	return genericclioptions.NewConfigFlags(true).WithDeprecatedPasswordFlag().
		WithDiscoveryBurst(300).WithDiscoveryQPS(50).WithWarningPrinter(streams)
}

// runAlone runs one of Wherry's own commands without building any other command, which would take a tenth of its time. It returns
// false, and has done nothing, if args need kubectl's root: for another command, help, a usage error, or a flag that only kubectl has.
func runAlone(version string, streams genericiooptions.IOStreams, args []string) (ran bool, err error) {
	all := ownCommands(version)
	i := slices.IndexFunc(all, func(c ownCommand) bool { return len(args) > 1 && c.name == args[1] })
	if i < 0 || hasPreferences() {
		return false, nil
	}
	flags := configFlags(streams)
	root := &cobra.Command{Use: "wherry", SilenceUsage: true}
	flags.AddFlags(root.PersistentFlags())
	root.AddCommand(all[i].build(newSession(newConsole(streams), flags)))
	root.TraverseChildren = isCompose(root, args[1:])
	root.PersistentPreRun = func(*cobra.Command, []string) {
		ran = true
		options := rest.WarningWriterOptions{Deduplicate: true, Color: printers.AllowsColorOutput(streams.ErrOut)}
		rest.SetDefaultWarningHandler(rest.NewWarningWriter(streams.ErrOut, options))
	}
	root.SetHelpFunc(func(*cobra.Command, []string) { ran = false }) // a group of commands runs only to ask for its help
	root.SetArgs(args[1:])
	err = componentcli.RunNoErrOutput(root)
	return ran, err
}

// hasPreferences reports whether the user may have a kuberc file. It can set flags and forbid credential plug-ins, and only kubectl's
// root applies it.
func hasPreferences() bool {
	_, err := os.Stat(kuberc.RecommendedKubeRCFile)
	return os.Getenv("KUBERC") != "" || !errors.Is(err, fs.ErrNotExist)
}
