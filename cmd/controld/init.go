package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver/alloc"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/bootstrap"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/pki"
)

// initCluster creates a cluster with one member and writes its first objects.
func initCluster(ctx context.Context, cfg config, out io.Writer) error {
	if err := member.RefuseData(cfg.DataDir); err != nil {
		return err
	}
	self, err := cfg.advertise()
	if err != nil {
		return err
	}
	admin := cfg.admin(self)
	if _, err := os.Stat(admin.File); err == nil {
		return fmt.Errorf("%s already exists and may contain the only credentials for another cluster: move it away first", admin.File)
	}
	set, err := cfg.settings()
	if err != nil {
		return err
	}
	if err := checkFamily(self, set); err != nil {
		return err
	}
	m, ca, err := cfg.member(self).Found(ctx, cfg.DataDir, set, cfg.bootstrap(set, kinds.Table()))
	if err != nil {
		return err
	}
	if err := cfg.writeIfMissing(); err != nil {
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

// bootstrap returns the configuration for the objects that every cluster has.
func (c config) bootstrap(s cluster.Settings, table *api.Kinds) bootstrap.Config {
	return bootstrap.Config{
		Kinds: table, Alloc: alloc.New(ranges(s)), Roles: controllers.Roles(), DNS: s.DNS(), APIPort: int32(c.HTTPSPort), Now: time.Now(),
	}
}
