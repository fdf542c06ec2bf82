package statefile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/term"
)

// maxPassphrase is the maximum length of a passphrase.
const maxPassphrase = 4096

// Passphrase reads a passphrase: from a file, from standard input if file is "-", or from a prompt
// on the terminal if file is empty. With fresh, the prompt asks twice. A passphrase is never a
// command-line argument, because other users can see the arguments.
func Passphrase(file string, in *os.File, prompt io.Writer, fresh bool) ([]byte, error) {
	switch {
	case file == "-":
		return line(in, "standard input")
	case file != "":
		f, err := os.Open(file)
		if err != nil {
			return nil, fmt.Errorf("--passphrase-file: %w", err)
		}
		defer f.Close()
		return line(f, file)
	case !term.IsTerminal(int(in.Fd())):
		return nil, errors.New("a passphrase is required, but there is no terminal to prompt for it: " +
			"use --passphrase-file FILE, or --passphrase-file - to read it from standard input")
	}
	passphrase, err := ask(in, prompt, "Passphrase: ")
	if err != nil || !fresh {
		return passphrase, err
	}
	repeated, err := ask(in, prompt, "Repeat the passphrase: ")
	if err == nil && !bytes.Equal(passphrase, repeated) {
		err = errors.New("the two passphrases differ; nothing was done")
	}
	return passphrase, err
}

func ask(in *os.File, prompt io.Writer, text string) ([]byte, error) {
	fmt.Fprint(prompt, text)
	b, err := term.ReadPassword(int(in.Fd()))
	fmt.Fprintln(prompt)
	if err == nil && len(b) == 0 {
		err = errors.New("the passphrase is empty")
	}
	return b, err
}

// line reads a passphrase, which is the first line of the input.
func line(from io.Reader, name string) ([]byte, error) {
	b, err := io.ReadAll(io.LimitReader(from, maxPassphrase+1))
	if err != nil {
		return nil, fmt.Errorf("read the passphrase: %w", err)
	}
	b, _, _ = bytes.Cut(b, []byte("\n"))
	b = bytes.TrimSuffix(b, []byte("\r"))
	switch {
	case len(b) == 0:
		return nil, fmt.Errorf("the passphrase in %s is empty: its first line must be the passphrase", name)
	case len(b) > maxPassphrase:
		return nil, fmt.Errorf("the passphrase in %s is longer than %d bytes", name, maxPassphrase)
	}
	return b, nil
}
