package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/setup"
)

func (m *machineCommand) runCreate(cmd *cobra.Command) error {
	return m.onMachine(cmd, func(ctx context.Context, o setup.Options) error {
		if m.restore != "" {
			passphrase, err := m.passphrase(ctx, *m.passphraseFile, false)
			if err != nil {
				return err
			}
			o.Restore = []string{"--repository=" + m.restore, "--login-file=" + m.loginFile, "--at=" + m.at}
			o.Passphrase = string(passphrase)
		} else if m.loginFile+m.at+*m.passphraseFile != "" {
			return errors.New("--login-file, --at and --passphrase-file need --restore")
		}
		invitation, err := setup.Create(ctx, o)
		if err != nil {
			return err
		}
		if m.restore != "" {
			fmt.Fprintln(m.Out, "\nThe cluster is restored. Each claim follows when its node has joined, or a new node in its place: "+
				"`wherry backup list` and `wherry volume list -A` show what is left.")
		}
		use := sudo() + "wherry"
		if os.Getenv("KUBECONFIG") != invitation.Kubeconfig && fallback(os.Getenv, AdminKubeconfig) != invitation.Kubeconfig {
			use += " --kubeconfig " + invitation.Kubeconfig // another kubeconfig takes precedence
		}
		fmt.Fprintf(m.Out, "\nTo add a node, run this there as root within 24 hours, and keep it secret:\n\n  %s\n\n"+
			"For a later node, or with `--role control` for a member:\n\n  %s cluster token create --role node --print-join-command\n\n"+
			"To use the cluster:\n\n  %[2]s get nodes\n", joinCommand(invitation.Address, "", invitation.Token), use)
		return nil
	})
}

func (m *machineCommand) runJoin(cmd *cobra.Command) error {
	if m.join == "" {
		return errors.New("the member's address is empty: name a member, such as 192.168.1.10")
	}
	return m.onMachine(cmd, setup.Join)
}

func (m *machineCommand) runDoctor(cmd *cobra.Command) error {
	return m.onMachine(cmd, setup.Check)
}

// onMachine runs f as root, with the options of the command line.
func (m *machineCommand) onMachine(cmd *cobra.Command, f func(context.Context, setup.Options) error) (err error) {
	if os.Geteuid() != 0 {
		return fmt.Errorf("`%s` needs root: put sudo in front of it", cmd.CommandPath())
	}
	if *m.flags.BearerToken != "" {
		return errors.New("--token: other users can read a command line, so pass the join token on standard input or with --token-file")
	}
	o := setup.Options{
		Join: m.join, Member: m.member, ControlOnly: m.controlOnly, Replace: m.replace,
		Name: m.name, AdvertiseAddress: m.advertiseAddress, AdvertiseInterface: m.advertiseInterface, VolumeDir: m.volumeDir,
		Labels: m.labels, Taints: m.taints, PodCIDR: m.podCIDR, ServiceCIDR: m.serviceCIDR, APIAddress: m.apiAddress, Skip: m.skip,
		Out: m.Out, Warnings: m.ErrOut, Progress: func(step string) func() { return m.progress(step).Done },
	}
	if m.join != "" { // before run takes over the signals, so that an interrupt ends the prompt
		if o.Token, err = m.joinToken(m.tokenFile); err != nil {
			return err
		}
	}
	return run(func(ctx context.Context, _ []string) error { return f(ctx, o) })(cmd, nil)
}

// joinToken reads the first line of a file, or of standard input for "-".
func (m *machineCommand) joinToken(file string) (pki.Token, error) {
	in := m.In
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return pki.Token{}, fmt.Errorf("read the join token: %w", err)
		}
		defer f.Close()
		in = f
	} else if f, ok := in.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		fmt.Fprint(m.ErrOut, "Join token: ")
		defer fmt.Fprintln(m.ErrOut)
	}
	line, err := bufio.NewReader(io.LimitReader(in, 1024)).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return pki.Token{}, fmt.Errorf("read the join token: %w", err)
	}
	if strings.TrimSpace(line) == "" {
		return pki.Token{}, errors.New("the join token is missing: " +
			"`wherry cluster token create --role node --print-join-command` on a member prints the complete line")
	}
	return pki.ParseToken(line)
}
