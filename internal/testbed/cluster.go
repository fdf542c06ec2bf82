package testbed

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/wherry-project/wherry/internal/base/wake"
)

const (
	adminKubeconfig = "/etc/wherry/admin.kubeconfig"
	kubeconfig      = "/root/.kube/config"
	tokenFile       = "/run/testbed/token"
	grpcPort        = "7443"
	httpsPort       = "6443"
)

// hostCommands is what a user can do on the hosts. Testbed provides it.
type hostCommands interface {
	Exec(ctx context.Context, host string, argv ...string) (string, error)
	Start(ctx context.Context, host, daemon string) error
	ReadFile(host, path string) ([]byte, error)
	WriteFile(host, path string, b []byte, mode os.FileMode) error
	AwaitNodes(ctx context.Context, names ...string) error
}

// clusterBuilder creates a cluster on running hosts, and joins further hosts.
type clusterBuilder struct {
	hosts    hostCommands
	files    *bedFiles
	progress func(string)
	stateMu  sync.Mutex // guards the state while nodes join concurrently
}

// makeCluster creates a cluster on running hosts with the same commands that a user would run on
// real machines.
func (b *clusterBuilder) makeCluster(ctx context.Context, s *state) error {
	members := s.ofRole(RoleMember)
	first := members[0]
	if err := b.configure(s, first); err != nil {
		return err
	}
	b.progress("create a cluster on " + first.Name)
	if _, err := b.hosts.Exec(ctx, first.Name, Controld, "init"); err != nil {
		return err
	}
	if err := b.joined(s, first); err != nil {
		return err
	}
	if err := b.giveKubeconfig(first.Name); err != nil {
		return err
	}
	if err := b.hosts.Start(ctx, first.Name, Controld); err != nil {
		return err
	}
	var others []Machine
	for _, h := range append(members[1:], s.ofRole(RoleNode)...) {
		others = append(others, h.Machine)
	}
	if err := b.joinAll(ctx, s, others...); err != nil {
		return err
	}
	s.Cluster = true
	return b.files.writeState(s)
}

// joinAll joins hosts to the cluster: members one after another, because each changes the Raft
// quorum, then all nodes concurrently.
func (b *clusterBuilder) joinAll(ctx context.Context, s *state, hosts ...Machine) error {
	tokens := map[Role]string{}
	for _, h := range hosts {
		if tokens[h.Role] != "" {
			continue
		}
		b.progress("create a join token for a " + string(h.Role))
		token, err := b.token(ctx, s, h.Role)
		if err != nil {
			return err
		}
		tokens[h.Role] = token
	}
	var nodes []string
	g, nctx := errgroup.WithContext(ctx)
	for _, h := range hosts {
		if h.Role == RoleMember {
			if err := b.join(ctx, s, h.Name, tokens[h.Role]); err != nil {
				return errors.Join(err, g.Wait())
			}
		}
	}
	for _, h := range hosts {
		if h.Role == RoleNode {
			nodes = append(nodes, h.Name)
			g.Go(func() error { return b.join(nctx, s, h.Name, tokens[h.Role]) })
		}
	}
	if err := g.Wait(); err != nil || len(nodes) == 0 {
		return err
	}
	return b.hosts.AwaitNodes(ctx, nodes...)
}

// createSettings creates the empty ConfigMap with the cluster's settings, which the manual patches.
func (b *clusterBuilder) createSettings(ctx context.Context, s *state) error {
	_, err := b.onClient(ctx, s, "sh", "-c", "wherry -n kube-system get configmap wherry || wherry -n kube-system create configmap wherry")
	return err
}

// token creates a join token.
func (b *clusterBuilder) token(ctx context.Context, s *state, r Role) (string, error) {
	role := map[Role]string{RoleMember: "control", RoleNode: "node"}[r]
	return b.onClient(ctx, s, "wherry", "cluster", "token", "create", "--role", role)
}

// onClient runs a command on the client and returns its output. It repeats the command after a failure, because the cluster
// may elect a leader after another member was added.
func (b *clusterBuilder) onClient(ctx context.Context, s *state, argv ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, s.ReadyTimeout)
	defer cancel()
	for {
		out, err := b.hosts.Exec(ctx, Client, argv...)
		if err == nil {
			return strings.TrimSpace(out), nil
		}
		if !wake.Sleep(ctx, time.Second) {
			return "", err
		}
	}
}

// join joins one host and starts its daemon.
func (b *clusterBuilder) join(ctx context.Context, s *state, host, token string) error {
	h, to, err := b.joiner(s, host)
	if err != nil {
		return err
	}
	b.progress(fmt.Sprintf("join %s to the cluster", host))
	if err := b.configure(s, h); err != nil {
		return err
	}
	if err := b.hosts.WriteFile(host, tokenFile, []byte(token+"\n"), 0o600); err != nil {
		return err
	}
	if _, err := b.hosts.Exec(ctx, host, h.Role.Daemon(), "join", strings.Join(to, ","), "--token-file", tokenFile); err != nil {
		return err
	}
	if err := b.joined(s, h); err != nil {
		return err
	}
	return b.hosts.Start(ctx, host, h.Role.Daemon())
}

// joiner returns the host and the addresses through which it joins.
func (b *clusterBuilder) joiner(s *state, host string) (h hostState, to []string, err error) {
	b.stateMu.Lock()
	defer b.stateMu.Unlock()
	if h, err = s.host(host); err != nil {
		return h, nil, err
	}
	for _, c := range s.ofRole(RoleMember) {
		wantsAnother := h.Role == RoleNode || len(to) == 0 // a node gets all members, a member only the first
		if c.Joined && wantsAnother {
			to = append(to, net.JoinHostPort(c.Address.String(), grpcPort))
		}
	}
	return h, to, nil
}

// joined records that the host's daemon has its data, so that from now on the daemon starts with
// the host.
func (b *clusterBuilder) joined(s *state, h hostState) error {
	b.stateMu.Lock()
	defer b.stateMu.Unlock()
	for i := range s.Hosts {
		if s.Hosts[i].Name == h.Name {
			s.Hosts[i].Joined = true
		}
	}
	return b.files.writeState(s)
}

// configure writes the daemon's configuration file.
func (b *clusterBuilder) configure(s *state, h hostState) error {
	own := h.Address.String()
	if h.Role == RoleNode && s.Families == DualStack {
		own += "," + Address6(h.Address).String()
	}
	c := fmt.Sprintf("name: %s\nadvertise-address: %s\n", h.Name, own)
	more := s.NodeConfig
	if h.Role == RoleMember {
		c += fmt.Sprintf("server-names: [%s]\n", ServerName) + s.Families.ranges()
		more = s.MemberConfig
	}
	if more != "" {
		c += strings.TrimRight(more, "\n") + "\n"
	}
	return b.hosts.WriteFile(h.Name, "/etc/wherry/"+h.Role.Daemon()+".yaml", []byte(c), 0o600)
}
