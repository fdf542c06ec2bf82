package membercmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
)

// confirmationFlags adds --yes and --show to a command, and returns the function that asks the question without them.
func confirmationFlags(cmd *cobra.Command, question string) func() (bool, error) {
	yes := cmd.Flags().BoolP("yes", "y", false, "do not ask for confirmation")
	show := cmd.Flags().Bool("show", false, "show this member's state without changing anything")
	return func() (bool, error) {
		switch {
		case *show:
			return false, nil
		case *yes:
			return true, nil
		}
		return confirm(cmd.Context(), question, os.Stdin, os.Stdout)
	}
}

// confirm asks a question. If ctx ends first, it abandons the read, since the process is about to exit.
func confirm(ctx context.Context, question string, in io.Reader, out io.Writer) (bool, error) {
	fmt.Fprint(out, question+" [y/N] ")
	var yes bool
	answered := make(chan error, 1)
	go func() {
		var err error
		yes, err = readYes(in)
		answered <- err
	}()
	select {
	case err := <-answered:
		return yes, err
	case <-ctx.Done():
		return false, errors.New("interrupted")
	}
}

func readYes(in io.Reader) (bool, error) {
	text, err := bufio.NewReader(io.LimitReader(in, 100)).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return false, err
	}
	text = strings.ToLower(strings.TrimSpace(text))
	return text == "y" || text == "yes", nil
}
