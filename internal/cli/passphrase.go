package cli

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/wherry-project/wherry/internal/cluster/statefile"
)

// passphraseFlag adds the flag --passphrase-file.
func passphraseFlag(f *pflag.FlagSet) *string {
	return f.String("passphrase-file", "",
		"file whose first line is the passphrase, or - for standard input; default: prompt for it")
}

// passphrase reads the passphrase from the file of the flag, or asks for it; twice if it is for a new file.
func (c *console) passphrase(ctx context.Context, file string, fresh bool) ([]byte, error) {
	in, ok := c.In.(*os.File)
	if !ok {
		in = os.Stdin
	}
	terminal, _ := term.GetState(int(in.Fd())) // nil without a terminal
	var passphrase []byte
	read := make(chan error, 1)
	go func() {
		var err error
		passphrase, err = statefile.Passphrase(file, in, c.ErrOut, fresh)
		read <- err
	}()
	select {
	case err := <-read:
		return passphrase, err
	case <-ctx.Done():
		if terminal != nil { // the prompt has turned the echo off
			fmt.Fprintln(c.ErrOut)
			return nil, errors.Join(ctx.Err(), term.Restore(int(in.Fd()), terminal))
		}
		return nil, ctx.Err()
	}
}
