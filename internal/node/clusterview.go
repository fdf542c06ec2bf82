package node

import (
	"log/slog"
	"net/netip"
	"os"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/dns"
	"github.com/wherry-project/wherry/internal/node/instances"
	"github.com/wherry-project/wherry/internal/node/netsync"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/node/storage"
	"github.com/wherry-project/wherry/internal/volumes/inplace"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// clusterView provides the cluster's objects and settings to the pods' workers. The Syncer provides
// services and DNS.
type clusterView struct {
	*netsync.Syncer
	node        string
	addresses   []netip.Addr // the node's
	instances   *instances.Store
	cache       *assignmentCache
	storage     *storage.Storage
	hostsFile   string               // the machine's
	directories *inplace.Directories // may be nil
	log         *slog.Logger
}

// ConfigMap implements podworker.Cluster.
func (c clusterView) ConfigMap(namespace, name string) (*corev1.ConfigMap, bool) {
	return get[*corev1.ConfigMap](c.cache, namespace, name)
}

// Secret implements podworker.Cluster.
func (c clusterView) Secret(namespace, name string) (*corev1.Secret, bool) {
	return get[*corev1.Secret](c.cache, namespace, name)
}

// Claim implements podworker.Cluster.
func (c clusterView) Claim(namespace, name string) (*corev1.PersistentVolumeClaim, bool) {
	return get[*corev1.PersistentVolumeClaim](c.cache, namespace, name)
}

// PersistentVolume implements podworker.Cluster.
func (c clusterView) PersistentVolume(name string) (*corev1.PersistentVolume, bool) {
	return get[*corev1.PersistentVolume](c.cache, "", name)
}

// CheckOwner implements podworker.Cluster.
func (c clusterView) CheckOwner(v *corev1.PersistentVolume) error { return c.storage.CheckOwner(v) }

// CheckTrashShare implements podworker.Cluster.
func (c clusterView) CheckTrashShare(v *corev1.PersistentVolume) error {
	return c.storage.CheckTrashShare(v)
}

// CheckReplica implements podworker.Cluster.
func (c clusterView) CheckReplica(v *corev1.PersistentVolume) error {
	return c.storage.Replicas.Check(v)
}

// Fenced implements podworker.Cluster.
func (c clusterView) Fenced(name string) []string {
	namespace, _ := get[*corev1.Namespace](c.cache, "", name)
	return hostdirs.Fenced(namespace, c.node)
}

// Fenced returns the directories of the node that are being restored for a namespace.
func (n *Node) Fenced(namespace string) []string { return n.shared.Cluster.Fenced(namespace) }

// IsLost implements podworker.Cluster.
func (c clusterView) IsLost(namespace, dir string) bool {
	return c.directories != nil && c.directories.IsLost(namespace, dir)
}

// HoldsProject implements podworker.Cluster.
func (c clusterView) HoldsProject(name string) bool {
	namespace, known := get[*corev1.Namespace](c.cache, "", name)
	return known && projects.HoldsProject(namespace)
}

// Self implements podworker.Cluster.
func (c clusterView) Self() *corev1.Node {
	return c.cache.self()
}

// RuntimeHandler implements podworker.Cluster.
func (c clusterView) RuntimeHandler(class string) (string, bool) {
	rc, ok := get[*nodev1.RuntimeClass](c.cache, "", class)
	if !ok {
		return "", false
	}
	return rc.Handler, true
}

// Hosts implements podworker.Cluster.
func (c clusterView) Hosts(pod *corev1.Pod, addresses []netip.Addr) string {
	cfg := dns.HostsConfig{
		HostNetwork: pod.Spec.HostNetwork,
		Addresses:   addresses,
		Hostname:    podworker.Hostname(pod),
		Subdomain:   pod.Spec.Subdomain,
		Namespace:   pod.Namespace,
		Domain:      c.Domain(),
	}
	if pod.Spec.HostnameOverride != nil {
		cfg.Subdomain = "" // the name is complete
	}
	if pod.Spec.HostNetwork {
		b, err := os.ReadFile(c.hostsFile)
		if err != nil {
			c.log.Warn("read the node's hosts file failed", "err", err)
		}
		cfg.NodeFile = string(b)
	}
	for _, a := range pod.Spec.HostAliases {
		cfg.Aliases = append(cfg.Aliases, dns.HostAlias{IP: a.IP, Hostnames: a.Hostnames})
	}
	if !projects.IsContainer(pod) {
		return dns.Hosts(cfg)
	}
	container := projects.ContainerOf(pod)
	cfg.Hostname = c.instances.Hostname(pod)
	cfg.Domain = container.Domain
	for _, a := range c.addresses {
		cfg.Aliases = append(cfg.Aliases, dns.HostAlias{IP: a.String(), Hostnames: container.HostGateway})
	}
	return dns.ContainerHosts(cfg)
}
