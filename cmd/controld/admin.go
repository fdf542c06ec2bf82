package main

import (
	"context"
	"net/netip"
	"path/filepath"
	"time"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/cluster/bootstrap"
)

// adminInterval is the interval of the check of the administrator's kubeconfig.
const adminInterval = time.Hour

// admin returns the administrator's kubeconfig on this machine.
func (c config) admin(self netip.Addr) bootstrap.Admin {
	return bootstrap.Admin{File: or(c.AdminKubeconfig, filepath.Join(filepath.Dir(c.file), "admin.kubeconfig")), Servers: c.servers(self)}
}

// maintainAdmin writes and renews the administrator's kubeconfig, so that any member gives access
// to the cluster.
func (d *controld) maintainAdmin(ctx context.Context) error {
	retry := backoff.Backoff{First: time.Second, Last: 10 * time.Minute}
	for ctx.Err() == nil {
		wait := adminInterval
		if err := d.renewAdmin(ctx); err == nil {
			retry.Reset()
		} else if ctx.Err() == nil {
			wait = retry.Next()
			d.log.Warn("renew the administrator's kubeconfig failed; retrying", "err", err)
		}
		wallclock.Sleep(ctx, wait, d.adminChanged)
	}
	return nil
}

func (d *controld) renewAdmin(ctx context.Context) error {
	hosts, users, trusted, err := d.cluster.Authorities(ctx)
	if err != nil {
		return err
	}
	admin := d.cfg.admin(d.own)
	wrote, err := admin.Renew(hosts, users, trusted, time.Now())
	if err != nil {
		return err
	} else if wrote {
		d.log.Info("administrator's kubeconfig written", "file", admin.File)
	}
	address, err := d.apiAddress(ctx)
	if err != nil {
		return err
	}
	url := ""
	if address.IsValid() {
		url = "https://" + netip.AddrPortFrom(address, d.cfg.HTTPSPort).String()
	}
	return admin.UseAPIAddress(url)
}
