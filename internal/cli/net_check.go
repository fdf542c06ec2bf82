package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/wherry-project/wherry/internal/network/netcheck"
)

func (c *netCommands) check() *cobra.Command {
	var plan netcheck.Plan
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Probe the network from every node, and name the likely cause of a failure",
		Args:  cobra.NoArgs,
		Long: "Probe the network from every node: its own address, node to node, pod to pod, a service, " +
			"DNS and outside.\n\n" +
			"The check needs no image and creates no objects. The exit code is 1 if a probe fails.",
		Example:           "  wherry net check\n  wherry net check --outside example.org:443",
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: run(func(ctx context.Context, _ []string) error {
			if _, _, err := net.SplitHostPort(plan.Outside); err != nil && plan.Outside != "" {
				return fmt.Errorf("--outside must be HOST:PORT: %w", err)
			}
			if plan.Timeout <= 0 || plan.Timeout > netcheck.MaxTimeout {
				return fmt.Errorf("--timeout must be more than 0 and at most %v", netcheck.MaxTimeout)
			}
			config, err := c.flags.ToRESTConfig()
			if err != nil {
				return err
			}
			config.QPS = -1 // all nodes are asked at once
			kube, err := kubernetes.NewForConfig(config)
			if err != nil {
				return err
			}
			if plan.Service, plan.Endpoints, err = apiService(ctx, kube); err != nil {
				return err
			}
			checks, err := checkNodes(ctx, kube, plan)
			if err != nil {
				return err
			}
			return printChecks(c.Out, checks)
		}),
	}
	cmd.Flags().StringVar(&plan.Outside, "outside", "",
		"HOST:PORT of a TCP server outside the cluster; by default the nodes' resolvers are probed")
	cmd.Flags().DurationVar(&plan.Timeout, "timeout", 3*time.Second,
		"how long each probe waits for an answer")
	return cmd
}

// apiService returns the addresses and the endpoints of the one service that every cluster has.
func apiService(
	ctx context.Context, kube kubernetes.Interface,
) (addresses, endpoints []netip.AddrPort, err error) {
	s, err := kube.CoreV1().Services("default").Get(ctx, "kubernetes", metav1.GetOptions{})
	if err != nil {
		return nil, nil, err
	}
	list, err := kube.DiscoveryV1().EndpointSlices(s.Namespace).List(ctx,
		metav1.ListOptions{LabelSelector: discoveryv1.LabelServiceName + "=" + s.Name})
	if err != nil {
		return nil, nil, err
	}
	for _, p := range s.Spec.Ports {
		addresses = append(addresses, atPort(s.Spec.ClusterIPs, &p.Port)...)
	}
	for _, slice := range list.Items {
		for _, p := range slice.Ports {
			for _, e := range slice.Endpoints {
				endpoints = append(endpoints, atPort(e.Addresses, p.Port)...)
			}
		}
	}
	return addresses, endpoints, nil
}

func atPort(addresses []string, port *int32) (out []netip.AddrPort) {
	for _, text := range addresses {
		if a, err := netip.ParseAddr(text); err == nil && port != nil {
			out = append(out, netip.AddrPortFrom(a, uint16(*port)))
		}
	}
	return out
}

// nodeCheck is the check of one node.
type nodeCheck struct {
	target  netcheck.Target
	results []netcheck.Result
	err     error // why the node could not run the check
}

// checkNodes runs the plan on all nodes. Each probes itself and the nodes that follow it by name.
func checkNodes(ctx context.Context, kube kubernetes.Interface, plan netcheck.Plan) ([]nodeCheck, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // removes the probe pods
	nodes, err := kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	} else if len(nodes.Items) == 0 {
		return nil, errors.New("the cluster has no nodes")
	}
	const roundTrip = 15 * time.Second
	checks := make([]nodeCheck, len(nodes.Items))
	var all sync.WaitGroup
	for i := range checks {
		c := &checks[i]
		c.target = targetOf(&nodes.Items[i])
		all.Go(func() {
			name := c.target.Node
			c.err = postToNode(ctx, kube, name, netcheck.TargetPath, nil, &c.target, roundTrip+plan.Timeout)
			c.target.Node = name // a node must not answer in the name of another node
		})
	}
	all.Wait()
	for i := range checks {
		c := &checks[i]
		if c.err != nil {
			continue
		}
		plan := plan // each node gets its own targets
		for j := range min(len(checks), netcheck.MaxTargets) {
			plan.Targets = append(plan.Targets, checks[(i+j)%len(checks)].target)
		}
		// After a failure, a node runs several probes in turn to find the cause.
		timeout := roundTrip + 6*plan.Timeout
		all.Go(func() {
			c.err = postToNode(ctx, kube, c.target.Node, netcheck.RunPath, plan, &c.results, timeout)
		})
	}
	all.Wait()
	return checks, ctx.Err()
}

// targetOf returns the part of a node's Target that is known even if the node does not respond.
func targetOf(n *corev1.Node) netcheck.Target {
	t := netcheck.Target{Node: n.Name}
	for _, address := range n.Status.Addresses {
		if a, err := netip.ParseAddr(address.Address); err == nil && address.Type == corev1.NodeInternalIP {
			t.Addresses = append(t.Addresses, a)
		}
	}
	return t
}

// maxNodeAnswer limits a node's answer to a check, in bytes.
const maxNodeAnswer = 8 << 20

// postToNode sends in, unless it is nil, and decodes the first value of the response into out. The
// request stays open until ctx ends.
func postToNode(
	ctx context.Context, kube kubernetes.Interface, node, path string, in, out any, timeout time.Duration,
) error {
	req := kube.CoreV1().RESTClient().Post().
		Resource(nodesResource).Name(node).SubResource("proxy").Suffix(path).MaxRetries(0)
	if in != nil {
		b, err := json.Marshal(in)
		if err != nil {
			return err
		}
		req.Body(b)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer time.AfterFunc(timeout, func() { cancel(fmt.Errorf("no response within %v", timeout)) }).Stop()
	body, err := req.Stream(ctx)
	if err == nil {
		context.AfterFunc(ctx, func() { body.Close() })
		err = json.NewDecoder(io.LimitReader(body, maxNodeAnswer)).Decode(out)
	}
	return cmp.Or(context.Cause(ctx), err)
}

// printChecks prints a row for each probe, and returns an error if one has failed.
func printChecks(out io.Writer, checks []nodeCheck) error {
	w := newTable(out)
	fmt.Fprintln(w, "NODE\tHOP\tTO\tRESULT")
	var total, failed int
	for _, c := range checks {
		if c.err != nil {
			c.results = []netcheck.Result{{
				Hop:     "API to node",
				To:      c.target.Node,
				Verdict: netcheck.Verdict{Status: netcheck.Failed, Cause: c.err.Error()},
			}}
		}
		for _, r := range c.results {
			text := string(r.Status)
			if r.Cause != "" {
				text += ": " + r.Cause
			}
			printRow(w, c.target.Node, r.Hop, r.To, text)
			total++
			if r.Status == netcheck.Failed {
				failed++
			}
		}
	}
	if err := w.Flush(); err != nil || failed == 0 {
		return err
	}
	return fmt.Errorf("%d of %d probes failed", failed, total)
}
