package cli

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/wherry-project/wherry/internal/testkit/reference"
)

func TestReference(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	var text strings.Builder
	var describe func(c *cobra.Command)
	describe = func(c *cobra.Command) {
		if c.Hidden {
			return
		}
		fmt.Fprintf(&text, "\n%s %s %s\n\n%s\n", strings.Repeat("#", min(3, strings.Count(c.CommandPath(), " ")+1)),
			c.Parent().CommandPath(), c.Use, cmp.Or(c.Long, c.Short+"."))
		if c.Example != "" {
			fmt.Fprintf(&text, "\n```sh\n%s\n```\n", strings.ReplaceAll(strings.TrimSpace(c.Example), "\n  ", "\n"))
		}
		rows := ""
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if !f.Hidden && (c.Parent() == c.Root() || c.Parent().PersistentFlags().Lookup(f.Name) == nil) {
				rows += reference.Row("`--"+f.Name+"`", reference.Default(f), f.Usage)
			}
		})
		if rows != "" {
			text.WriteString("\n" + reference.Head("flag", "default", "meaning") + rows)
		}
		for _, sub := range c.Commands() {
			describe(sub)
		}
	}
	var kubectl []string
	for _, c := range New("", genericiooptions.NewTestIOStreamsDiscard(), []string{"wherry"}).Commands() {
		if isOwn(c.Name()) {
			describe(c)
		} else if c.IsAvailableCommand() {
			kubectl = append(kubectl, "`"+c.Name()+"`")
		}
	}
	reference.Page(t, "commands", "# Commands\n\n`wherry` has kubectl's commands, with the same flags: "+strings.Join(kubectl, ", ")+
		". This page describes its own. `controld --help` and `noded --help` list the commands of the daemons.\n"+text.String())
}
