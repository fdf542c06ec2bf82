package podworker

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/netns"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/node/instances"
	"github.com/wherry-project/wherry/internal/runtime"
)

// podSandbox sets up and removes what a pod's containers share: the range of user IDs, the network and the
// namespaces.
type podSandbox struct {
	runtime       runtime.Runtime
	network       Network
	slots         podSlots
	cluster       Cluster
	nodeAddresses []netip.Addr
	ranges        *ranges
	instances     *instances.Store // may be nil
	// withheld is Node.Withheld.
	withheld func(namespace string) []netip.Addr
	// noUserNamespaces is why pods cannot have user namespaces on this node, or nil.
	noUserNamespaces error
	files            podFiles
	configs          configBuilder
}

// ask queries the runtime after a SandboxLost event, because the event may refer to an older
// sandbox.
func (s podSandbox) ask(ctx context.Context, p *podRecord) error {
	list, err := s.runtime.List(ctx)
	if err != nil {
		return fmt.Errorf("list running containers: %w", err)
	}
	var found *runtime.Sandbox
	for i := range list {
		if list[i].ID == p.uid() {
			found = &list[i]
		}
	}
	p.state.applySandbox(found, time.Now())
	return nil
}

// acquireIDs gives a pod with hostUsers: false its range.
func (s podSandbox) acquireIDs(p *podRecord) error {
	if p.state.firstID != 0 || ptr.Deref(p.pod.Spec.HostUsers, true) {
		return nil
	}
	err := s.noUserNamespaces
	if err == nil {
		err = s.files.mkdir(s.files.dir)
	}
	if err == nil {
		own, _ := s.instances.Of(p.pod)
		_, reserved := s.instances.Reserved()
		p.state.firstID, err = s.ranges.acquire(s.files.root, p.uid(), own.FirstID, reserved)
	}
	if err != nil {
		//nolint:staticcheck // the event's text
		return fmt.Errorf("Failed to create pod sandbox: user namespace (hostUsers: false): %w", err)
	}
	return nil
}

func (s podSandbox) attach(ctx context.Context, p *podRecord) error {
	if err := s.followNode(p); err != nil {
		p.event(corev1.EventTypeWarning, "FailedToUpdateHosts", err.Error())
	}
	if p.pod.Spec.HostNetwork {
		p.state.attached = true
		p.state.addresses = s.nodeAddresses
		return nil
	}
	release, err := s.slots.acquire(ctx, p.pod.Namespace)
	if err != nil {
		return p.setUp(noSandbox, err)
	}
	defer release()
	cfg := network.PodConfig{ID: p.uid(), Namespace: p.pod.Namespace, Addresses: p.state.former}
	cfg.Reserved, _ = s.instances.Reserved()
	if s.withheld != nil {
		cfg.Withheld = s.withheld(p.pod.Namespace)
	}
	if own, _ := s.instances.Of(p.pod); len(cfg.Addresses) == 0 {
		cfg.Addresses = own.Addresses
	}
	if p.state.firstID != 0 {
		cfg.Owner = netns.IDs{First: p.state.firstID, Count: runtime.IDs}
	}
	attached, err := s.network.Attach(ctx, cfg)
	if errors.Is(err, apierr.ErrConflict) { // another pod has the address, or the node's range has changed
		cfg.Addresses = nil
		attached, err = s.network.Attach(ctx, cfg)
	}
	if p.state.sandbox && errors.Is(err, apierr.ErrUnavailable) {
		// The pod runs; only the pod network of this noded is not ready yet.
		p.state.problem = worse(nil, noSandbox, err.Error(), 200*time.Millisecond, time.Second)
		return nil
	}
	if err == nil {
		err = s.instances.Attached(p.pod, attached.Addresses, p.state.firstID)
	}
	if err != nil {
		//nolint:staticcheck // the event's text
		return p.setUp(noSandbox, fmt.Errorf("Failed to create pod sandbox: attach the pod to the network: %w", err))
	}
	p.state.attached = true
	p.state.addresses = attached.Addresses
	p.state.netns = attached.NetNS
	p.state.problem = nil
	return nil
}

// followNode updates the names for host-gateway in a running pod, because noded may have started with another address.
func (s podSandbox) followNode(p *podRecord) error {
	if !p.state.sandbox || len(projects.ContainerOf(p.pod).HostGateway) == 0 {
		return nil
	}
	const maxHosts = 1 << 20
	present := readPart(filepath.Join(s.files.dir, etcDir, "hosts"), maxHosts, false)
	lacks := func(a netip.Addr) bool { return !bytes.Contains(present, []byte("\n"+a.String()+"\t")) }
	if !slices.ContainsFunc(s.nodeAddresses, lacks) {
		return nil // the lines that the container has added stay
	}
	return s.files.writeEtc(map[string]string{"hosts": s.cluster.Hosts(p.pod, p.state.former)})
}

func (s podSandbox) start(ctx context.Context, p *podRecord) error {
	if p.state.ran() {
		p.event(corev1.EventTypeNormal, "SandboxChanged",
			"Pod sandbox changed, it will be killed and re-created.")
	}
	err := s.checkRuntime(p)
	var cfg runtime.SandboxConfig
	if err == nil {
		cfg, err = s.configs.sandbox(p)
	}
	if err == nil {
		err = s.writeFiles(p)
	}
	if err != nil {
		return fmt.Errorf("Failed to create pod sandbox: %w", err) //nolint:staticcheck // the event's text
	}
	release, err := s.slots.acquire(ctx, p.pod.Namespace)
	if err != nil {
		return err
	}
	defer release()
	sb, err := s.runtime.StartSandbox(ctx, cfg)
	if err != nil {
		return fmt.Errorf("Failed to create pod sandbox: %w", err) //nolint:staticcheck // the event's text
	}
	p.state.sandbox = true
	p.state.cgroup = sb.Cgroup
	p.state.limits = cfg.Resources
	p.state.resize = nil
	p.state.rerun(p.pod)
	return nil
}

// handler is the only runtime handler that nodes support.
const handler = "runc"

// checkRuntime rejects a pod that requests another runtime: it must not run under this one.
func (s podSandbox) checkRuntime(p *podRecord) error {
	class := p.pod.Spec.RuntimeClassName
	if class == nil || *class == "" {
		return nil
	}
	want, ok := s.cluster.RuntimeHandler(*class)
	if !ok {
		return fmt.Errorf("failed to get sandbox runtime: RuntimeClass %q not found", *class)
	}
	if want != handler {
		return fmt.Errorf("failed to get sandbox runtime: no runtime for %q is configured", want)
	}
	return nil
}

// writeFiles writes the files that all containers of the pod get.
func (s podSandbox) writeFiles(p *podRecord) error {
	resolv, warnings := s.cluster.ResolvConf(p.pod)
	for _, m := range warnings {
		p.event(corev1.EventTypeWarning, "DNSConfigForming", m)
	}
	host, err := s.configs.hostname(p.pod)
	if err != nil {
		return err
	}
	return s.files.writeEtc(map[string]string{
		"resolv.conf": resolv,
		"hosts":       s.cluster.Hosts(p.pod, p.state.addresses),
		"hostname":    host + "\n",
	})
}

// remove removes the sandbox and detaches the pod from the network. It may run in the background.
func (s podSandbox) remove(ctx context.Context, uid string, hostNetwork bool) error {
	if err := s.runtime.RemoveSandbox(ctx, uid); err != nil {
		return err
	}
	if hostNetwork {
		return nil
	}
	return s.network.Detach(ctx, uid)
}

// kill ends the pod's processes without a grace period, also those of a start in progress. It may run in the background.
func (s podSandbox) kill(ctx context.Context, uid string) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	if err := s.runtime.KillSandbox(ctx, uid); err != nil {
		return err
	}
	return s.runtime.RemoveSandbox(ctx, uid) // until then, cgroup v1 keeps the killed processes frozen with their memory
}

// releaseIDs undoes acquireIDs. It may run in the background.
func (s podSandbox) releaseIDs(uid string) error { return s.ranges.release(s.files.root, uid) }
