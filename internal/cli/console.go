package cli

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"
	"golang.org/x/term"
	"k8s.io/cli-runtime/pkg/genericiooptions"
)

// console is the input and output of Wherry's own commands. The embedded streams replace control characters,
// and write above the status line.
type console struct {
	genericiooptions.IOStreams
	raw  genericiooptions.IOStreams // the process's own streams, for data
	line statusLine
}

func newConsole(streams genericiooptions.IOStreams) *console {
	c := &console{raw: streams}
	c.line.attach(streams.ErrOut)
	c.IOStreams = genericiooptions.IOStreams{
		In:     streams.In,
		Out:    printableWriter{c.line.above(streams.Out)},
		ErrOut: printableWriter{c.line.above(streams.ErrOut)},
	}
	return c
}

// aboveLine returns streams that write above the status line, and keep control characters.
func (c *console) aboveLine() genericiooptions.IOStreams {
	return genericiooptions.IOStreams{
		In:     c.raw.In,
		Out:    c.line.above(c.raw.Out),
		ErrOut: c.line.above(c.raw.ErrOut),
	}
}

// printJSON prints v for -o json.
func (c *console) printJSON(v any) error {
	e := json.NewEncoder(c.Out)
	e.SetIndent("", "  ")
	return e.Encode(v)
}

func (c *console) warnAll(warnings []string) {
	for _, w := range warnings {
		fmt.Fprintln(c.ErrOut, "Warning:", w)
	}
}

// newTable returns a writer that aligns columns as kubectl does.
func newTable(w io.Writer) tableWriter {
	buffer := bufio.NewWriter(w)
	return tableWriter{tabwriter.NewWriter(buffer, 0, 8, 3, ' ', 0), buffer}
}

// tableWriter buffers a tabwriter.Writer, which writes each cell and each gap separately.
type tableWriter struct {
	*tabwriter.Writer
	buffer *bufio.Writer
}

// Flush prints the table.
func (t tableWriter) Flush() error {
	if err := t.Writer.Flush(); err != nil {
		return err
	}
	return t.buffer.Flush()
}

// outputFormat is the flag --output of a command that prints a table or JSON.
type outputFormat string

func (o *outputFormat) addFlag(cmd *cobra.Command) {
	cmd.Flags().StringVarP((*string)(o), "output", "o", "", "output format: json; default: a table")
}

func (o *outputFormat) validate() error {
	if *o != "" && !o.isJSON() {
		return fmt.Errorf("--output must be json or empty, not %q", string(*o))
	}
	return nil
}

func (o *outputFormat) isJSON() bool { return *o == "json" }

// confirm returns an error unless the user agrees to a question, or has passed --yes.
func (c *console) confirm(ctx context.Context, yes bool, question string) error {
	if yes {
		return nil
	}
	ask := c.asker()
	if ask == nil {
		return errors.New("without a terminal, confirm the plan with --yes")
	}
	answer, err := ask(ctx, question+" [y/N] ")
	if err == nil && !strings.EqualFold(answer, "y") && !strings.EqualFold(answer, "yes") {
		return errors.New("the plan was not confirmed")
	}
	return err
}

// asker returns a function that asks the user for a line, or nil without a terminal.
func (c *console) asker() func(ctx context.Context, question string) (string, error) {
	in, ok := c.In.(*os.File)
	if !ok || !term.IsTerminal(int(in.Fd())) {
		return nil
	}
	lines := bufio.NewScanner(in)
	return func(ctx context.Context, question string) (string, error) {
		fmt.Fprint(c.ErrOut, question)
		answer := make(chan string, 1)
		go func() { // a read of the terminal cannot be interrupted, and ends with the process
			lines.Scan()
			answer <- strings.TrimSpace(lines.Text())
		}()
		select {
		case line := <-answer:
			c.line.echoed()
			return line, nil
		case <-ctx.Done():
			return "", context.Cause(ctx)
		}
	}
}
