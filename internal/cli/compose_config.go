package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/internal/cli/compose/deploy"
	"github.com/wherry-project/wherry/internal/cli/compose/manifest"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

func (c *composeCommands) config() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "config [SERVICE…]",
		Short: "Print the Compose file with its variables and includes resolved",
	}
	f := cmd.Flags()
	format := f.String("format", "yaml", "yaml or json")
	output := f.StringP("output", "o", "", "file to write; default: standard output")
	quiet := f.BoolP("quiet", "q", false, "only validate the file")
	lists := map[string]*bool{}
	for _, name := range []string{"services", "volumes", "networks", "profiles", "images"} {
		lists[name] = f.Bool(name, false, "print the names of the "+name+", one per line")
	}
	cmd.MarkFlagsMutuallyExclusive(slices.Collect(maps.Keys(lists))...)
	cmd.RunE = run(func(ctx context.Context, services []string) error {
		file, err := c.load(ctx, services)
		if err != nil {
			return err
		}
		for kind, wanted := range lists {
			if *wanted {
				return c.printNames(file, kind, services)
			}
		}
		text, err := file.Config(*format, services...)
		if err != nil || *quiet {
			return err
		}
		return c.writeOutput(*output, text)
	})
	return cmd
}

func (c *composeCommands) printNames(file *project.Project, kind string, services []string) error {
	selected, err := file.WithSelectedServices(services)
	if err != nil {
		return err
	}
	var names []string
	switch kind {
	case "services":
		names = selected.ServiceNames()
	case "volumes":
		names = selected.WithoutUnnecessaryResources().VolumeNames()
	case "networks":
		names = selected.WithoutUnnecessaryResources().NetworkNames()
	case "profiles":
		names = file.AllServices().GetProfiles()
	case "images":
		for _, s := range selected.Services {
			names = append(names, translate.ImageName(file.Name, s))
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		fmt.Fprintln(c.Out, name)
	}
	return nil
}

// writeOutput writes text that may have secrets to a file, or to standard output if the name is empty.
func (c *composeCommands) writeOutput(file string, text []byte) error {
	if file == "" {
		_, err := c.aboveLine().Out.Write(text)
		return err
	}
	return writeOutputFile(file, 0o600, func(w io.Writer) error {
		_, err := w.Write(text)
		return err
	})
}

func (c *composeCommands) convert() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "convert [SERVICE…]",
		Short: "Print the project as Kubernetes manifests",
		Long: "Print the project as Kubernetes manifests, which include its Secrets. The exit code is 1 if anything is refused.\n\n" +
			"Without --node, the command needs no cluster, and warns that it lacks the images' health checks, volumes and users. " +
			"With --node, that node pulls the images, and the manifests have the objects that `up` would create there. " +
			"Manifests cannot wait for a migration to complete, and their claims start empty.",
		Example: "  wherry compose convert --node n1 -o shop.yaml",
	}
	var t translationFlags
	t.add(cmd)
	t.addPull()
	cmd.Flags().StringVar(&t.Node, "node", "", "node that runs the services and describes the images; default: none")
	output := cmd.Flags().StringP("output", "o", "", "file to write; default: standard output")
	cmd.RunE = run(func(ctx context.Context, services []string) error {
		file, err := c.load(ctx, services)
		if err != nil {
			return err
		}
		o, err := t.options(file, services)
		if err != nil {
			return err
		}
		result, err := c.translateFile(ctx, file, o)
		if err != nil {
			return err
		}
		var refusals []string
		for _, f := range result.Refusals {
			refusals = append(refusals, f.String())
		}
		if len(refusals) > 0 {
			return fmt.Errorf("the project cannot be converted:\n  - %s", strings.Join(refusals, "\n  - "))
		}
		for _, f := range result.Warnings {
			c.warnAll([]string{f.String()})
		}
		var text bytes.Buffer
		if err := manifest.Write(&text, result.Objects()); err != nil {
			return err
		}
		return c.writeOutput(*output, text.Bytes())
	})
	return cmd
}

func (c *composeCommands) translateFile(
	ctx context.Context, file *project.Project, o deploy.UpOptions,
) (result *translate.Result, err error) {
	if o.Node != "" {
		name := func() (string, error) { return file.Name, nil }
		err = c.open(ctx, name, func(p *deploy.Project) error {
			result, err = p.Convert(ctx, file, o)
			return err
		})
		return result, err
	}
	opts := o.TranslateOptions()
	opts.Namespace = *c.flags.Namespace
	opts.Draft = true
	result = translate.Project(file, opts)
	o.SetDefaultSize(result)
	return result.Only(o.Services, true), nil
}
