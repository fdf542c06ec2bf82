package upkeep

import (
	"context"
	"log/slog"
	"net/netip"
	"time"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/cluster/bootstrap"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
)

// kubeconfigInterval is the interval of the check of the administrator's kubeconfig.
const kubeconfigInterval = time.Hour

// Kubeconfig writes and renews the administrator's kubeconfig, so that any member gives access to the
// cluster.
type Kubeconfig struct {
	Admin bootstrap.Admin
	// Port is the port of the Kubernetes API.
	Port  uint16
	State store.Reader
	// Authorities is cluster.CAs.Authorities.
	Authorities func(context.Context) (hosts, users *pki.Authority, trusted []byte, err error)
	// Changed makes Run check the file at once.
	Changed wake.Signal
	Log     *slog.Logger
}

// Run maintains the file until ctx ends.
func (k *Kubeconfig) Run(ctx context.Context) error {
	retry := backoff.Backoff{First: time.Second, Last: 10 * time.Minute}
	for ctx.Err() == nil {
		wait := kubeconfigInterval
		if err := k.renew(ctx); err == nil {
			retry.Reset()
		} else if ctx.Err() == nil {
			wait = retry.Next()
			k.Log.Warn("renew the administrator's kubeconfig failed; retrying", "err", err)
		}
		wallclock.Sleep(ctx, wait, k.Changed)
	}
	return nil
}

func (k *Kubeconfig) renew(ctx context.Context) error {
	hosts, users, trusted, err := k.Authorities(ctx)
	if err != nil {
		return err
	}
	wrote, err := k.Admin.Renew(hosts, users, trusted, time.Now())
	if err != nil {
		return err
	}
	if wrote {
		k.Log.Info("administrator's kubeconfig written", "file", k.Admin.File)
	}
	address, err := readAPIAddress(ctx, k.State)
	if err != nil {
		return err
	}
	if !address.IsValid() {
		return k.Admin.UseAPIAddress("")
	}
	return k.Admin.UseAPIAddress("https://" + netip.AddrPortFrom(address, k.Port).String())
}
