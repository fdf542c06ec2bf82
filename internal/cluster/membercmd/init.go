package membercmd

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/cluster/memberconfig"
	"github.com/wherry-project/wherry/internal/pki"
)

func initCommand(roles authz.Roles) *cobra.Command {
	cmd := &cobra.Command{
		Use: "init", Short: "Create a cluster with this machine as its first member", Args: cobra.NoArgs,
		Long: "Create a cluster with this machine as its first member, and write its administrator's kubeconfig. " +
			"The command does not start controld. It fails if the data directory already contains a cluster's data.",
	}
	memberconfig.Bind(cmd, func(ctx context.Context, cfg memberconfig.Config, _ []string) error {
		return initCluster(ctx, cfg, roles, os.Stdout)
	})
	return cmd
}

// initCluster creates a cluster with one member and writes its first objects.
func initCluster(ctx context.Context, cfg memberconfig.Config, roles authz.Roles, out io.Writer) error {
	if err := member.RefuseData(cfg.DataDir); err != nil {
		return err
	}
	self, err := cfg.Advertise()
	if err != nil {
		return err
	}
	admin := cfg.Admin(self)
	if _, err := os.Stat(admin.File); err == nil {
		return fmt.Errorf("%s already exists and may contain the only credentials for another cluster: move it away first", admin.File)
	}
	set, err := cfg.ClusterSettings()
	if err != nil {
		return err
	}
	if err := memberconfig.CheckFamily(self, set); err != nil {
		return err
	}
	m, ca, err := cfg.NewMember(self).Found(ctx, cfg.DataDir, set, cfg.Bootstrap(set, kinds.Table(), roles))
	if err != nil {
		return err
	}
	if err := cfg.WriteIfMissing(); err != nil {
		return err
	}
	if err := m.Save(cfg.DataDir); err != nil {
		return err
	}
	// The kubeconfig is last: controld writes a missing file, but a leftover file would block the next attempt.
	if err := admin.Write(ca, pki.EncodeCertificate(ca.Certificate().Raw), time.Now()); err != nil {
		return fmt.Errorf("the cluster was created, but not its kubeconfig, which controld writes when it runs: %w", err)
	}
	_, err = fmt.Fprintf(out, "cluster %s created; its administrator's kubeconfig is %s\n"+
		"next: start controld, then join other machines with a token from `wherry cluster token create`\n",
		m.Settings.ClusterID, admin.File)
	return err
}
