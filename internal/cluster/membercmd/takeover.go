package membercmd

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/internal/base/outbound"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/cluster/memberconfig"
	"github.com/wherry-project/wherry/internal/cluster/peers"
	"github.com/wherry-project/wherry/internal/pki"
)

const (
	// connectTimeout is how long a controld may take to accept a connection.
	connectTimeout = 5 * time.Second
	// resumeTimeout is how long the local controld may take to serve after a takeover.
	resumeTimeout = 2 * time.Minute
)

func takeoverCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "takeover", Short: "Continue the cluster on this standby after the loss of its voter", Args: cobra.NoArgs,
		Long: "Continue a cluster of one voter and one standby on the standby, after the voter's machine has failed. " +
			"The command shows the last contact with the voter, after which writes may be lost, " +
			"and what becomes of each replicated claim, and asks for confirmation. " +
			"It is refused while the voter answers. controld may be running here. The command may be repeated.\n\n" +
			"The former voter cannot return with its state, and its node's pods are replaced. " +
			"The machine can join again as the new standby, and keeps the data of its claims.",
		Example: "  controld takeover\n  controld takeover --show",
	}
	ask := confirmationFlags(cmd, "Is the voter off, and shall this member continue the cluster alone?")
	memberconfig.Bind(cmd, func(ctx context.Context, cfg memberconfig.Config, _ []string) error {
		return takeOver(ctx, cfg, ask, os.Stdout)
	})
	return cmd
}

// takeOver makes this standby the cluster's only member if ask confirms, and waits until the API answers.
func takeOver(ctx context.Context, cfg memberconfig.Config, ask func() (bool, error), out io.Writer) error {
	m, keys, err := openSurvivor(cfg.DataDir, "run the command on the standby's machine")
	if err != nil {
		return err
	}
	self, err := cfg.Advertise()
	if err != nil {
		return err
	}
	address := cfg.GRPCAddress(self)
	running := accepts(ctx, address)
	t := member.Takeover{DataDir: cfg.DataDir, Member: m, Keys: keys, Address: address, Answers: accepts, Ask: ask, Out: out}
	switch alone, err := t.Run(ctx); {
	case err != nil:
		return err
	case !alone && running:
		return awaitResuming(ctx, address)
	case !alone:
		return nil
	case !running:
		_, err := fmt.Fprintln(out, "next: start controld here")
		return err
	}
	if err := awaitServing(ctx, keys, address); err != nil {
		return fmt.Errorf("this member has taken over, but does not serve yet; see `journalctl -u controld`: %w", err)
	}
	_, err = fmt.Fprintln(out, "the API answers")
	return err
}

// accepts reports whether a TCP connection to an address succeeds. A controld that hangs or is still starting counts too.
func accepts(ctx context.Context, address string) bool {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn, err := outbound.DialTCP(ctx, address)
	if err != nil {
		return false
	}
	_ = conn.Close() // nothing was sent
	return true
}

// awaitResuming waits until this machine's controld has ended its pause, so that a further command finds it running.
func awaitResuming(ctx context.Context, address string) error {
	ctx, cancel := context.WithTimeout(ctx, resumeTimeout)
	defer cancel()
	for !accepts(ctx, address) {
		if !wake.Sleep(ctx, 100*time.Millisecond) {
			return fmt.Errorf("controld has not resumed yet; see `journalctl -u controld`: %w", ctx.Err())
		}
	}
	return nil
}

// awaitServing waits until this machine's controld has the current state.
func awaitServing(ctx context.Context, keys *pki.KeyPair, address string) error {
	ctx, cancel := context.WithTimeout(ctx, resumeTimeout)
	defer cancel()
	dial := peers.Pinned(keys, keys.Self().Key)
	for {
		err := dial.CheckHealth(ctx, address)
		if err == nil || !wake.Sleep(ctx, 100*time.Millisecond) {
			return err
		}
	}
}
