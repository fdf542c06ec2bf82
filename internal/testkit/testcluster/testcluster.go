// Package testcluster provides tests with the API server of a new cluster.
package testcluster

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/alloc"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/cluster/bootstrap"
	"github.com/wherry-project/wherry/internal/store"
)

// Admin is a user with all rights.
var Admin = api.User{Name: "kubernetes-admin", Groups: []string{authz.Masters}}

// Alloc returns an allocator with the ranges of a cluster's default settings.
func Alloc() *alloc.Allocator {
	return alloc.New(alloc.Config{
		Services: alloc.Ranges{netip.MustParsePrefix("10.96.0.0/16")}, Pods: alloc.Ranges{netip.MustParsePrefix("10.244.0.0/16")},
		FirstPort: 30000, LastPort: 32767, DNS: netip.MustParseAddr("10.96.0.10"),
	})
}

// Bootstrap returns the configuration of a new cluster's objects.
func Bootstrap(kinds *api.Kinds) bootstrap.Config {
	return bootstrap.Config{Kinds: kinds, Alloc: Alloc(), DNS: netip.MustParseAddr("10.96.0.10"), APIPort: 6443, Now: time.Now()}
}

// New writes the objects of a new cluster and the additional changes to the empty cfg.Store, and
// returns an API server for it. cfg needs Store and Codec; New sets Alloc.
func New(t testing.TB, cfg apiserver.Config, also ...store.Change) *apiserver.Server {
	t.Helper()
	first := Bootstrap(cfg.Codec.Kinds())
	first.Roles = cfg.Roles
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := bootstrap.Write(ctx, cfg.Store, first, also...); err != nil {
		t.Fatal(err)
	}
	cfg.Alloc = first.Alloc
	return apiserver.New(cfg)
}
