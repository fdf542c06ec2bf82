package membercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/cluster/memberconfig"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/pki/join"
)

func joinCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "join ADDRESS:7443[,ADDRESS…] --token-file FILE", Short: "Join this machine to a cluster as a member",
		Args: cobra.ExactArgs(1),
		Long: "Join this machine to the cluster that issued the token, as a member of its control plane. The command obtains the " +
			"member's certificate; the cluster's state is copied when `controld` starts. " +
			"It fails if the data directory already contains a cluster's data.",
		Example: "  wherry cluster token create --role control >token\n  controld join 10.0.0.1:7443 --token-file token",
	}
	token := cmd.Flags().String("token-file", "", "file with the join token, created with: wherry cluster token create --role control")
	standby := cmd.Flags().Bool("standby", false, "join as the second of two members, with a copy of the state but without a vote")
	memberconfig.Bind(cmd, func(ctx context.Context, cfg memberconfig.Config, args []string) error {
		return joinCluster(ctx, cfg, args[0], *token, *standby, os.Stdout)
	})
	return cmd
}

// joinCluster requests an identity from a cluster and writes the data with which the
// daemon starts.
func joinCluster(ctx context.Context, cfg memberconfig.Config, addresses, tokenFile string, standby bool, out io.Writer) error {
	if err := member.RefuseData(cfg.DataDir); err != nil {
		return err
	}
	list, err := join.Addresses(addresses)
	if err != nil {
		return err
	}
	token, err := readToken(tokenFile)
	if err != nil {
		return err
	}
	self, err := cfg.Advertise()
	if err != nil {
		return err
	}
	joiner := cfg.NewMember(self)
	joiner.Standby = standby
	m, err := joiner.Join(ctx, cfg.DataDir, list, token)
	if err != nil {
		return err
	}
	if err := cfg.WriteIfMissing(); err != nil {
		return err
	}
	if err := m.Save(cfg.DataDir); err != nil {
		return err
	}
	_, err = fmt.Fprintf(out, "joined cluster %s as member %s\nnext: start controld\n", m.Settings.ClusterID, m.ID)
	return err
}

func readToken(file string) (pki.Token, error) {
	if file == "" {
		return pki.Token{},
			errors.New("--token-file must name a file with a token; `wherry cluster token create --role control` prints one")
	}
	b, err := os.ReadFile(file)
	if err != nil {
		return pki.Token{}, err
	}
	t, err := pki.ParseToken(string(b))
	if err != nil {
		return t, fmt.Errorf("%s: %w", file, err)
	}
	return t, nil
}
