package cli

import (
	"bufio"
	"cmp"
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
		if err := m.addRestore(ctx, &o); err != nil {
			return err
		}
		invitation, err := setup.Create(ctx, o)
		if err != nil {
			return err
		}
		m.printInvitation(invitation, cmp.Or(os.Getenv("KUBECONFIG"), fallback(os.Getenv, AdminKubeconfig)))
		return nil
	})
}

// addRestore adds the repository and its passphrase to o, if the user has asked for a restore.
func (m *machineCommand) addRestore(ctx context.Context, o *setup.Options) error {
	if m.restore == "" {
		if m.credentialsFile != "" || m.at != "" || *m.passphraseFile != "" {
			return errors.New("--credentials-file, --at and --passphrase-file need --restore")
		}
		return nil
	}
	passphrase, err := m.passphrase(ctx, *m.passphraseFile, false)
	if err != nil {
		return err
	}
	o.Restore = []string{"--repository=" + m.restore, "--credentials-file=" + m.credentialsFile, "--at=" + m.at}
	o.Passphrase = string(passphrase)
	return nil
}

// printInvitation says how to go on with a new cluster. inUse is the kubeconfig that wherry would use.
func (m *machineCommand) printInvitation(invitation setup.Invitation, inUse string) {
	if m.restore != "" {
		fmt.Fprintln(m.Out, "\nThe cluster is restored. "+
			"Each claim follows when its node has joined, or a new node in its place: "+
			"`wherry backup list` and `wherry volume list -A` show what is left.")
	}
	wherry := sudo() + "wherry"
	if inUse != invitation.Kubeconfig {
		wherry += " --kubeconfig " + invitation.Kubeconfig
	}
	const text = `
To add a node, run this there as root within 24 hours, and keep it secret:

  %s

For a later node, or with ` + "`--role control`" + ` for a member:

  %s cluster token create --role node --print-join-command

To use the cluster:

  %[2]s get nodes
`
	fmt.Fprintf(m.Out, text, joinCommand(invitation.Address, "", invitation.Token), wherry)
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
func (m *machineCommand) onMachine(cmd *cobra.Command, f func(context.Context, setup.Options) error) error {
	if os.Geteuid() != 0 {
		return fmt.Errorf("`%s` needs root: put sudo in front of it", cmd.CommandPath())
	}
	if *m.flags.BearerToken != "" {
		return errors.New("--token: other users can read a command line, " +
			"so pass the join token on standard input or with --token-file")
	}
	o := m.options()
	if m.join != "" { // before run takes over the signals, so that an interrupt ends the prompt
		token, err := m.joinToken(m.tokenFile)
		if err != nil {
			return err
		}
		o.Token = token
	}
	return run(func(ctx context.Context, _ []string) error { return f(ctx, o) })(cmd, nil)
}

func (m *machineCommand) options() setup.Options {
	return setup.Options{
		Join:               m.join,
		Member:             m.member,
		ControlOnly:        m.controlOnly,
		Standby:            m.standby,
		Lead:               m.lead,
		Replace:            m.replace,
		Name:               m.name,
		AdvertiseAddress:   m.advertiseAddress,
		AdvertiseInterface: m.advertiseInterface,
		VolumeDir:          m.volumeDir,
		Labels:             m.labels,
		Taints:             m.taints,
		PodCIDR:            m.podCIDR,
		ServiceCIDR:        m.serviceCIDR,
		APIAddress:         m.apiAddress,
		Skip:               m.skip,
		Out:                m.Out,
		Warnings:           m.ErrOut,
		Progress:           func(step string) func() { return m.progress(step).Done },
	}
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
			"`wherry cluster token create --role node --print-join-command` " +
			"on a member prints the complete line")
	}
	return pki.ParseToken(line)
}
