package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/wherry-project/wherry/internal/cli/compose/deploy"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

func (c *composeCommands) stop() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "stop [SERVICE…]",
		Short: "Stop services",
		Long:  "Stop services until `start` or `up`. They keep their logs and their files.",
	}
	grace := graceFlag(cmd)
	cmd.RunE = c.withName(allArguments, func(ctx context.Context, p *deploy.Project, services []string) error {
		return p.Stop(ctx, services, grace())
	})
	return cmd
}

func (c *composeCommands) start() *cobra.Command {
	return &cobra.Command{
		Use:   "start [SERVICE…]",
		Short: "Start stopped services, as the last `up` has left them",
		RunE: c.withName(allArguments, func(ctx context.Context, p *deploy.Project, services []string) error {
			return p.Start(ctx, services)
		}),
	}
}

func (c *composeCommands) restart() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restart [SERVICE…]",
		Short: "Stop services, and start them again",
		Long:  "Stop services, and start them again. Changes of the file need `up`.",
	}
	grace := graceFlag(cmd)
	noDeps := cmd.Flags().Bool("no-deps", false, "do not restart the services whose depends_on asks for it")
	cmd.RunE = c.withName(allArguments, func(ctx context.Context, p *deploy.Project, services []string) error {
		return p.Restart(ctx, services, !*noDeps, grace())
	})
	return cmd
}

func (c *composeCommands) rm() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rm [SERVICE…]",
		Short: "Remove stopped services",
		Long:  "Remove stopped services, with their logs and the files outside their volumes. The volumes stay.",
	}
	f := cmd.Flags()
	freeVerbosityLetter(f)
	force := f.BoolP("force", "f", false, "do not ask")
	f.StringVar(c.flags.APIServer, "server", "", "") // frees the letter of kubectl's flag
	f.Lookup("server").Hidden = true
	stop := f.BoolP("stop", "s", false, "stop the services first")
	cmd.RunE = c.withName(allArguments, func(ctx context.Context, p *deploy.Project, services []string) error {
		if *stop {
			if err := p.Stop(ctx, services, nil); err != nil {
				return err
			}
		}
		return p.RemoveStopped(ctx, services, *force)
	})
	return cmd
}

func (c *composeCommands) ps() *cobra.Command {
	cmd := &cobra.Command{Use: "ps [SERVICE…]", Short: "List the project's containers"}
	f := cmd.Flags()
	all := f.BoolP("all", "a", false, "also list the containers that have exited")
	quiet := f.BoolP("quiet", "q", false, "print only the IDs of the containers")
	onlyServices := f.Bool("services", false, "print only the names of the services")
	states := f.StringArray("status", nil, "only containers in this state: created, running, restarting, removing or exited")
	format := f.String("format", "table", "table, json for one object per line, or a template such as {{.Name}}")
	filters := f.StringArray("filter", nil, "status=STATE, like --status")
	noTrunc := f.Bool("no-trunc", false, "do not shorten the commands")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		more, err := statesOf(*filters)
		*states = append(*states, more...)
		if err != nil || strings.Contains(*format, "{{") {
			return err
		}
		return checkChoice("format", *format, "table", "json")
	}
	cmd.RunE = c.withName(allArguments, func(ctx context.Context, p *deploy.Project, services []string) error {
		rows, err := p.Containers(ctx, services)
		if err != nil {
			return err
		}
		rows = slices.DeleteFunc(rows, func(row deploy.Container) bool {
			if len(*states) > 0 {
				return !slices.Contains(*states, row.State)
			}
			return !*all && row.State == "exited"
		})
		switch {
		case *quiet:
			printColumn(c.console, rows, func(row deploy.Container) string { return row.ID })
			return nil
		case *onlyServices:
			printColumn(c.console, rows, func(row deploy.Container) string { return row.Service })
			return nil
		default:
			p.AddExitCodes(ctx, rows)
			return c.printContainers(rows, *format, *noTrunc)
		}
	})
	return cmd
}

// printColumn prints each value of a column once.
func printColumn[T any](c *console, rows []T, cell func(T) string) {
	seen := map[string]bool{"": true}
	for _, row := range rows {
		if text := cell(row); !seen[text] {
			seen[text] = true
			fmt.Fprintln(c.Out, text)
		}
	}
}

func (c *composeCommands) printContainers(rows []deploy.Container, format string, noTrunc bool) error {
	if format == "json" {
		for _, row := range rows {
			if err := json.NewEncoder(c.Out).Encode(row); err != nil {
				return err
			}
		}
		return nil
	}
	if format != "table" {
		return printByTemplate(c.Out, rows, format)
	}
	const commandWidth = 20
	w := newTable(c.Out)
	fmt.Fprintln(w, "NAME\tIMAGE\tCOMMAND\tSERVICE\tCREATED\tSTATUS\tPORTS")
	for _, row := range rows {
		if command := []rune(row.Command); len(command) > commandWidth && !noTrunc {
			row.Command = string(command[:commandWidth-1]) + "…"
		}
		ports := strings.Trim(row.Ports+", "+strings.Join(row.URLs, ", "), ", ") // scripts expect Docker's columns
		printRow(w, row.Name, row.Image, strconv.Quote(row.Command), row.Service, row.RunningFor, row.Status, ports)
	}
	return w.Flush()
}

func (c *composeCommands) ls() *cobra.Command {
	cmd := &cobra.Command{Use: "ls", Short: "List the cluster's Compose projects", Args: cobra.NoArgs}
	f := cmd.Flags()
	all := f.BoolP("all", "a", false, "also list the projects that are stopped or down")
	quiet := f.BoolP("quiet", "q", false, "print only the names")
	format := f.String("format", "table", "table or json")
	cmd.PreRunE = func(*cobra.Command, []string) error { return checkChoice("format", *format, "table", "json") }
	cmd.RunE = run(func(ctx context.Context, _ []string) error {
		kube, err := c.kubeClient()
		if err != nil {
			return err
		}
		rows, err := deploy.List(ctx, kube, *c.flags.Namespace)
		if err != nil {
			return err
		}
		rows = slices.DeleteFunc(rows, func(row deploy.Summary) bool { return !*all && !row.Running })
		if *quiet {
			printColumn(c.console, rows, func(row deploy.Summary) string { return row.Name })
			return nil
		}
		if *format == "json" {
			return json.NewEncoder(c.Out).Encode(append([]deploy.Summary{}, rows...))
		}
		w := newTable(c.Out)
		fmt.Fprintln(w, "NAME\tSTATUS\tCONFIG FILES\tNODE")
		for _, row := range rows {
			if row.Namespace != translate.Namespace(row.Name) {
				row.Name += " (-n " + row.Namespace + ")"
			}
			printRow(w, row.Name, row.Status, row.ConfigFiles, row.Node)
		}
		return w.Flush()
	})
	return cmd
}

func addLogFormat(cmd *cobra.Command, o *deploy.LogOptions, noColor *bool) {
	cmd.Flags().BoolVar(noColor, "no-color", false, "do not color the names of containers")
	cmd.Flags().BoolVar(&o.NoPrefix, "no-log-prefix", false, "do not begin each line with the container's name")
}

// hasColors reports whether standard output is a terminal on which colors are welcome.
func (c *console) hasColors() bool {
	return isTerminal(c.raw.Out) && os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb"
}

func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

func (c *composeCommands) logs() *cobra.Command {
	cmd := &cobra.Command{
		Use:         "logs [SERVICE…]",
		Short:       "Print the output of the services' containers",
		Annotations: map[string]string{ownsTerminal: "true"},
	}
	var o deploy.LogOptions
	var noColor bool
	f := cmd.Flags()
	f.StringVar(c.flags.Namespace, "namespace", "", "") // frees the letter of kubectl's flag
	f.Lookup("namespace").Hidden = true
	follow := f.BoolP("follow", "f", false, "continue with new output, also of new containers")
	tail := f.StringP("tail", "n", "all", "number of lines from the end of each log")
	since := f.String("since", "", "only lines since a time such as 2030-01-02T13:23:37Z, or since a duration such as 42m ago")
	until := f.String("until", "", "only lines before such a time")
	f.BoolVarP(&o.Timestamps, "timestamps", "t", false, "show timestamps")
	f.IntVar(&o.Index, "index", 0, "only this container of a service with several")
	addLogFormat(cmd, &o, &noColor)
	cmd.PreRunE = func(*cobra.Command, []string) (err error) {
		if lines, err := strconv.ParseInt(*tail, 10, 64); err == nil && lines >= 0 {
			o.Tail = &lines
		} else if *tail != "all" {
			return fmt.Errorf("--tail must be a number or all, not %q; wherry's own -n comes before `logs`", *tail)
		}
		if o.Since, err = parseLogTime("since", *since); err != nil {
			return err
		}
		o.Until, err = parseLogTime("until", *until)
		return err
	}
	cmd.RunE = c.withName(allArguments, func(ctx context.Context, p *deploy.Project, services []string) error {
		o.Services = services
		o.Color = !noColor && c.hasColors()
		if !*follow {
			return p.Logs(ctx, o)
		}
		_, err := p.Follow(ctx, o, func(deploy.Exit) bool { return false })
		if ctx.Err() != nil {
			return exitWith(exitInterrupted)
		}
		return err
	})
	return cmd
}

func parseLogTime(flag, text string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	if age, err := time.ParseDuration(text); err == nil {
		return time.Now().Add(-age), nil
	}
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05", time.DateOnly} {
		if t, err := time.ParseInLocation(layout, text, time.Local); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("--%s must be a time such as 2030-01-02T13:23:37Z, or a duration such as 42m, not %q", flag, text)
}
