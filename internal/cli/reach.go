package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/wherry-project/wherry/client"
)

// answerTimeout is the time limit for a server to accept a connection before the next server is
// tried.
const answerTimeout = time.Second

// places holds the paths of files that show which cluster this machine belongs to.
type places struct {
	admin string // kubeconfig that controld writes
	// member and node are the files in which controld and noded save the addresses of
	// the control plane.
	member, node string
}

func defaultPlaces() places {
	return places{
		admin:  AdminKubeconfig,
		member: "/var/lib/wherry/controld/member/member.json",
		node:   "/var/lib/wherry/noded/cluster.json",
	}
}

// members returns the controlds' gRPC addresses that a daemon's file contains.
func members(file string) []string {
	var known struct{ Joined, Members []string }
	b, err := os.ReadFile(file)
	if err != nil || json.Unmarshal(b, &known) != nil {
		return nil // missing, or not readable by this user
	}
	return append(known.Joined, known.Members...)
}

// reach adjusts the configuration of every HTTPS client. Without a kubeconfig, connections
// fail with an error that explains what to do, instead of trying kubectl's default
// server on localhost. If the cluster has several servers, reach selects one that is
// reachable.
func (s *session) reach(r *rest.Config) *rest.Config {
	s.warnOfExpiry(r)
	if s.line.terminal != nil {
		r.Wrap(s.showRequests)
	}
	raw, err := s.flags.ToRawKubeConfigLoader().RawConfig()
	if err != nil {
		return r
	}
	if s.unconfigured(r, raw) {
		why := s.places.whyNone(os.Getenv)
		r.Dial = func(context.Context, string, string) (net.Conn, error) { return nil, why }
		return r
	}
	all := s.places.servers(r.Host, raw)
	if len(all) < 2 || proxied(r) {
		return r
	}
	s.reached.Do(func() { s.server = answering(all) })
	r.Host = s.server
	return r
}

// unconfigured reports whether r uses kubectl's default server only because no other is
// configured.
func (s *session) unconfigured(r *rest.Config, raw clientcmdapi.Config) bool {
	named := *s.flags.APIServer != "" || os.Getenv("KUBERNETES_MASTER") != ""
	if named || r.Host != clientcmd.ClusterDefaults.Server {
		return false
	}
	for _, cluster := range raw.Clusters {
		if cluster.Server == r.Host {
			return false
		}
	}
	return true
}

// whyNone returns a one-line error that lists where wherry has looked for a kubeconfig,
// and says where to get one.
func (p places) whyNone(getenv func(string) string) error {
	looked := "neither ~/.kube/config nor " + p.admin + " exists"
	if named := getenv("KUBECONFIG"); named != "" {
		looked = "$KUBECONFIG names " + named + ", which describes no cluster"
	}
	const fetch = "save the output of `sudo wherry cluster kubeconfig` on a member as ~/.kube/config here"
	remedy := "create a cluster with `sudo wherry cluster create`, or " + fetch
	_, adminErr := os.ReadFile(p.admin)
	_, memberErr := os.Stat(p.member)
	knownToNode := members(p.node)
	switch {
	case memberErr == nil && errors.Is(adminErr, fs.ErrNotExist):
		remedy = "controld on this machine writes " + p.admin +
			" again within an hour, or at once after `systemctl restart controld`"
	case len(knownToNode) > 0:
		host, _, _ := net.SplitHostPort(knownToNode[0])
		host = cmp.Or(host, knownToNode[0])
		remedy = fmt.Sprintf("this machine is only a node: run wherry on %s, or %s", host, fetch)
	case errors.Is(adminErr, fs.ErrPermission):
		looked = "only root can read " + p.admin
		remedy = "use sudo, or " + fetch
	}
	return fmt.Errorf("no kubeconfig found: %s; %s", looked, remedy)
}

// servers returns the URLs under which the cluster of host can be reached: the URLs of equivalent
// clusters in the kubeconfig and, for a controld's own kubeconfig, the URLs of the known members.
func (p places) servers(host string, raw clientcmdapi.Config) []string {
	current := sharedNameCluster(host, raw)
	if current == nil {
		return []string{host}
	}
	var entries []client.Cluster
	for _, name := range slices.Sorted(maps.Keys(raw.Clusters)) {
		entries = append(entries, clusterEntry(raw.Clusters[name]))
	}
	urls := clusterEntry(current).Servers(entries)
	u, err := url.Parse(host)
	if err != nil || current.LocationOfOrigin != p.admin {
		return urls
	}
	for _, address := range members(p.member) {
		if member, _, err := net.SplitHostPort(address); err == nil {
			urls = appendNew(urls, "https://"+net.JoinHostPort(member, u.Port()))
		}
	}
	return urls
}

func clusterEntry(c *clientcmdapi.Cluster) client.Cluster {
	return client.Cluster{
		Server:        c.Server,
		TLSServerName: c.TLSServerName,
		CA:            cmp.Or(string(c.CertificateAuthorityData), c.CertificateAuthority),
	}
}

// sharedNameCluster returns the kubeconfig's entry for host if it sets tls-server-name, and otherwise nil.
// No other server can replace a server that is verified by its own name.
func sharedNameCluster(host string, raw clientcmdapi.Config) *clientcmdapi.Cluster {
	for _, cluster := range raw.Clusters {
		if cluster.Server == host && cluster.TLSServerName != "" {
			return cluster
		}
	}
	return nil
}

func appendNew(list []string, s string) []string {
	if slices.Contains(list, s) {
		return list
	}
	return append(list, s)
}

// proxied reports whether connections to the server use a proxy.
func proxied(r *rest.Config) bool {
	return r.Proxy != nil || os.Getenv("HTTPS_PROXY")+os.Getenv("https_proxy") != ""
}

// answering returns the first server that accepts a connection. If no server does, it returns
// servers[0], so that the user sees that server's error.
func answering(servers []string) string {
	for _, s := range servers {
		u, err := url.Parse(s)
		if err != nil || !strings.Contains(u.Host, ":") {
			continue
		}
		conn, err := net.DialTimeout("tcp", u.Host, answerTimeout) //nolint:noctx // has a timeout
		if err == nil {
			conn.Close()
			return s
		}
	}
	return servers[0]
}
