package podworker

import (
	"cmp"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/dns"
)

const (
	maxHostname = 63
	maxFQDN     = 64
)

// Hostname returns the short hostname of a pod that does not use the host's network.
func Hostname(pod *corev1.Pod) string {
	if h := pod.Spec.HostnameOverride; h != nil && *h != "" {
		return *h
	}
	if h := pod.Spec.Hostname; h != "" {
		return h
	}
	return strings.TrimRight(pod.Name[:min(len(pod.Name), maxHostname)], "-.")
}

// hostname returns the hostname that the kernel reports in the pod.
func (b configBuilder) hostname(pod *corev1.Pod) (string, error) {
	if pod.Spec.HostNetwork {
		return cmp.Or(projects.ContainerOf(pod).Hostname, b.nodeName), nil
	}
	if projects.IsContainer(pod) {
		return b.instances.Hostname(pod), nil
	}
	host := Hostname(pod)
	if full := pod.Spec.SetHostnameAsFQDN; full == nil || !*full || pod.Spec.Subdomain == "" {
		return host, nil
	}
	fqdn := dns.FQDN(host, pod.Spec.Subdomain, pod.Namespace, b.cluster.Domain())
	if len(fqdn) > maxFQDN {
		return "", fmt.Errorf("failed to construct FQDN from pod hostname and cluster domain, "+
			"FQDN %s is too long (%d characters is the max, %d characters requested)", fqdn, maxFQDN, len(fqdn))
	}
	return fqdn, nil
}
