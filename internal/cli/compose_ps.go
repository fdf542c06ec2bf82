package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"strings"
	"text/template"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/internal/cli/compose/deploy"
)

// statesOf returns the states that the values of --filter select.
func statesOf(filters []string) ([]string, error) {
	var states []string
	for _, filter := range filters {
		state, ok := strings.CutPrefix(filter, "status=")
		if !ok {
			return nil, fmt.Errorf("--filter must be status=STATE, not %q", filter)
		}
		states = append(states, state)
	}
	return states, nil
}

// templateAction matches an action of a template, and the first field in it.
var templateAction = regexp.MustCompile(`\{\{[^.}]*\.?(\w*).*?\}\}`)

// printByTemplate prints a line for each container. As in Docker, the prefix "table" adds headings and aligns the columns.
func printByTemplate(out io.Writer, rows []deploy.Container, format string) error {
	format, isTable := strings.CutPrefix(strings.NewReplacer(`\t`, "\t", `\n`, "\n").Replace(format), "table ")
	line, err := template.New("--format").Funcs(template.FuncMap{
		"upper": strings.ToUpper,
		"lower": strings.ToLower,
		"json": func(v any) (string, error) {
			text, err := json.Marshal(v)
			return string(text), err
		},
	}).Parse(format + "\n")
	if err != nil {
		return err
	}
	table := newTable(out)
	if isTable {
		out = table
		fmt.Fprintln(out, strings.ToUpper(templateAction.ReplaceAllString(format, "$1")))
	}
	for _, row := range rows {
		if err := line.Execute(out, row); err != nil {
			return fmt.Errorf("%w; `--format json` shows the fields", err)
		}
	}
	return table.Flush()
}

func (c *composeCommands) port() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "port SERVICE PORT",
		Short: "Print the address at which a container's port is published",
		Args:  cobra.ExactArgs(2),
	}
	protocol := cmd.Flags().String("protocol", "tcp", "tcp or udp")
	cmd.RunE = c.withName(firstArgument, func(ctx context.Context, p *deploy.Project, args []string) error {
		address, err := p.PublishedAt(ctx, args[0], args[1]+"/"+strings.ToLower(*protocol))
		if err == nil {
			fmt.Fprintln(c.Out, address)
		}
		return err
	})
	return cmd
}
