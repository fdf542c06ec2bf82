package node

import (
	"log/slog"
	"net/netip"
	"os"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"

	"github.com/wherry-project/wherry/internal/dns"
	"github.com/wherry-project/wherry/internal/node/netsync"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/node/storage"
)

// clusterFacts provides the cluster's objects and settings to the pods' workers. The Syncer provides
// services and DNS.
type clusterFacts struct {
	*netsync.Syncer
	replica   *replica
	storage   *storage.Storage
	hostsFile string // the machine's
	log       *slog.Logger
}

// ConfigMap implements podworker.Cluster.
func (f clusterFacts) ConfigMap(namespace, name string) (*corev1.ConfigMap, bool) {
	return get[*corev1.ConfigMap](f.replica, namespace, name)
}

// Secret implements podworker.Cluster.
func (f clusterFacts) Secret(namespace, name string) (*corev1.Secret, bool) {
	return get[*corev1.Secret](f.replica, namespace, name)
}

// Claim implements podworker.Cluster.
func (f clusterFacts) Claim(namespace, name string) (*corev1.PersistentVolumeClaim, bool) {
	return get[*corev1.PersistentVolumeClaim](f.replica, namespace, name)
}

// PersistentVolume implements podworker.Cluster.
func (f clusterFacts) PersistentVolume(name string) (*corev1.PersistentVolume, bool) {
	return get[*corev1.PersistentVolume](f.replica, "", name)
}

// CheckOwner implements podworker.Cluster.
func (f clusterFacts) CheckOwner(v *corev1.PersistentVolume) error { return f.storage.CheckOwner(v) }

// CheckReplica implements podworker.Cluster.
func (f clusterFacts) CheckReplica(v *corev1.PersistentVolume) error {
	return f.storage.Replicas.Check(v)
}

// Self implements podworker.Cluster.
func (f clusterFacts) Self() *corev1.Node {
	return f.replica.self()
}

// RuntimeHandler implements podworker.Cluster.
func (f clusterFacts) RuntimeHandler(class string) (string, bool) {
	c, ok := get[*nodev1.RuntimeClass](f.replica, "", class)
	if !ok {
		return "", false
	}
	return c.Handler, true
}

// Hosts implements podworker.Cluster.
func (f clusterFacts) Hosts(pod *corev1.Pod, addresses []netip.Addr) string {
	cfg := dns.HostsConfig{
		HostNetwork: pod.Spec.HostNetwork,
		Addresses:   addresses,
		Hostname:    podworker.Hostname(pod),
		Subdomain:   pod.Spec.Subdomain,
		Namespace:   pod.Namespace,
		Domain:      f.Domain(),
	}
	if pod.Spec.HostnameOverride != nil {
		cfg.Subdomain = "" // the name is complete
	}
	if pod.Spec.HostNetwork {
		b, err := os.ReadFile(f.hostsFile)
		if err != nil {
			f.log.Warn("read the node's hosts file failed", "err", err)
		}
		cfg.NodeFile = string(b)
	}
	for _, a := range pod.Spec.HostAliases {
		cfg.Aliases = append(cfg.Aliases, dns.HostAlias{IP: a.IP, Hostnames: a.Hostnames})
	}
	return dns.Hosts(cfg)
}
