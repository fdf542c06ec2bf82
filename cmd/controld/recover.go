package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/pki"
)

func recoverCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "recover", Short: "Continue the cluster with this controld alone after a permanent loss of the majority", Args: cobra.NoArgs,
		Long: "Continue the cluster with this controld alone when so many others are permanently lost that there is no majority. " +
			"The command shows this member's state and what may be lost, and asks for confirmation. " +
			"controld must not be running here, and the lost controlds must never start again with their old data: " +
			"they join again with `controld leave` and `controld join`. " +
			"If several members survive, compare them with --show on each, recover the one with the highest last entry, " +
			"and join the others again too.",
		Example: "  systemctl stop controld && controld recover && systemctl start controld\n  controld recover --show",
	}
	ask := confirmationFlags(cmd, "Continue the cluster with this member alone?")
	withConfig(cmd, func(_ context.Context, cfg config, _ []string) error { return recoverMember(cfg, ask, os.Stdout) })
	return cmd
}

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

// openSurvivor is member.Open for the commands that continue a cluster. On a machine without data it gives their remedy, since
// a new cluster would not help.
func openSurvivor(dataDir, remedy string) (member.Member, *pki.KeyPair, error) {
	if _, err := os.Stat(member.Dir(dataDir)); errors.Is(err, os.ErrNotExist) {
		return member.Member{}, nil, fmt.Errorf("%s contains no member's data: %s", dataDir, remedy)
	}
	return member.Open(dataDir)
}

// recoverMember makes this member the cluster's only member, if ask
// confirms.
func recoverMember(cfg config, ask func() (bool, error), out io.Writer) error {
	m, keys, err := openSurvivor(cfg.DataDir, "run the command on a member that has survived, or restore a backup")
	if err != nil {
		return err
	}
	self, err := cfg.advertise()
	if err != nil {
		return err
	}
	return m.Recover(cfg.DataDir, keys, cfg.grpcAddress(self), ask, out)
}
