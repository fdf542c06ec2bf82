package memberconfig

import (
	"cmp"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/alloc"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/bootstrap"
)

// The defaults for a new cluster.
const (
	defaultPods     = "10.244.0.0/16"
	defaultServices = "10.96.0.0/16"
	defaultDomain   = "cluster.local"
)

// ClusterSettings returns the settings of a cluster that is created with this
// configuration.
func (c Config) ClusterSettings() (cluster.Settings, error) {
	s := cluster.Settings{Domain: cmp.Or(c.ClusterDomain, defaultDomain)}
	if bad := validation.IsDNS1123Subdomain(s.Domain); len(bad) > 0 {
		return s, fmt.Errorf("cluster-domain: %q: %s", s.Domain, bad[0])
	}
	for _, r := range []struct {
		key, text string
		into      *alloc.Ranges
	}{{"pod-cidr", cmp.Or(c.PodCIDR, defaultPods), &s.PodCIDR}, {"service-cidr", cmp.Or(c.ServiceCIDR, defaultServices), &s.ServiceCIDR}} {
		p, err := alloc.ParseRanges(r.text)
		if err != nil {
			return s, fmt.Errorf("%s: %q: %w", r.key, r.text, err)
		}
		*r.into = p
	}
	if err := Ranges(s).Validate(); err != nil {
		return s, fmt.Errorf("pod-cidr, service-cidr: %w", err)
	}
	return s, nil
}

// Ranges returns the ranges from which addresses and ports are allocated.
func Ranges(s cluster.Settings) alloc.Config {
	return alloc.Config{Services: s.ServiceCIDR, Pods: s.PodCIDR, FirstPort: firstNodePort, LastPort: lastNodePort, DNS: s.DNS()}
}

// CheckFixed returns an error if a setting differs from the value that was fixed when
// the cluster was created.
func (c Config) CheckFixed(s cluster.Settings) error {
	for _, k := range []struct{ key, have, want string }{
		{"pod-cidr", canonical(c.PodCIDR), s.PodCIDR.String()}, {"service-cidr", canonical(c.ServiceCIDR), s.ServiceCIDR.String()},
		{"cluster-domain", c.ClusterDomain, s.Domain},
	} {
		if k.have != "" && k.have != k.want {
			return fmt.Errorf("%s: %s, but this cluster was created with %s, which cannot change; remove the key from %s",
				k.key, k.have, k.want, c.File)
		}
	}
	return nil
}

// canonical returns validated ranges in the notation of the cluster's settings.
func canonical(text string) string {
	r, _ := alloc.ParseRanges(text) // an empty text stays empty
	return r.String()
}

// Bootstrap returns the configuration for the objects that every cluster has.
func (c Config) Bootstrap(s cluster.Settings, table *api.Kinds, roles authz.Roles) bootstrap.Config {
	return bootstrap.Config{
		Kinds: table, Alloc: alloc.New(Ranges(s)), Roles: roles, DNS: s.DNS(), APIPort: int32(c.HTTPSPort), Now: time.Now(),
	}
}
