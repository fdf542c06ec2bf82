package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strings"

	"github.com/spf13/cobra"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// netCommands holds what the commands below `wherry net` share.
type netCommands struct{ *session }

func netCommand(s *session) *cobra.Command {
	c := &netCommands{session: s}
	root := &cobra.Command{
		Use:     "net",
		Short:   "Look at the network as the nodes see it",
		Example: "  wherry net check\n  wherry net services --node n1",
	}
	root.AddCommand(c.check(), c.services())
	return root
}

func (c *netCommands) services() *cobra.Command {
	var node string
	cmd := &cobra.Command{
		Use:   "services",
		Short: "List the addresses and ports of services, with the endpoints behind them",
		Args:  cobra.NoArgs,
		Long: "List each address and port that the nodes translate, with the endpoints behind it.\n\n" +
			"The list comes from the rules in the kernels of the nodes, so it shows where connections go, " +
			"not where they should go. Connections to an address without endpoints are refused.",
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: run(func(ctx context.Context, _ []string) error {
			config, err := c.flags.ToRESTConfig()
			if err != nil {
				return err
			}
			kube, err := kubernetes.NewForConfig(config)
			if err != nil {
				return err
			}
			nodes := []string{node}
			if node == "" {
				if nodes, err = nodeNames(ctx, kube); err != nil {
					return err
				}
			}
			return printServiceRules(ctx, c.Out, kube, nodes)
		}),
	}
	cmd.Flags().StringVar(&node, "node", "", "list only the addresses on this node")
	if err := cmd.RegisterFlagCompletionFunc("node", c.complete(nodesResource)); err != nil {
		panic(err) // the flag exists
	}
	return cmd
}

// printServiceRules prints the rules of the nodes. A node that fails does not keep the others from being
// listed.
func printServiceRules(ctx context.Context, out io.Writer, kube kubernetes.Interface, nodes []string) error {
	w := newTable(out)
	fmt.Fprintln(w, "NODE\tADDRESS\tPORT\tOWNER\tENDPOINTS")
	var failed error
	for _, name := range nodes {
		routes, err := routesOf(ctx, kube, name)
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("node %s: %w", name, err))
		}
		for _, r := range routes {
			port := fmt.Sprintf("%d/%s", r.Address.Port(), strings.ToUpper(r.Protocol))
			printRow(w, name, r.Address.Addr().String(), port, r.Owner, r.describeEndpoints())
		}
	}
	return errors.Join(failed, w.Flush())
}

func nodeNames(ctx context.Context, kube kubernetes.Interface) ([]string, error) {
	list, err := kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	var names []string
	for i := range list.Items {
		names = append(names, list.Items[i].Name)
	}
	return names, nil
}

// routesOf asks a node for its service rules. The API passes the request on.
func routesOf(ctx context.Context, kube kubernetes.Interface, node string) ([]route, error) {
	b, err := kube.CoreV1().RESTClient().Get().
		Resource(nodesResource).Name(node).SubResource("proxy").Suffix("services").DoRaw(ctx)
	if err != nil {
		return nil, err
	}
	var routes []route
	if err := json.Unmarshal(b, &routes); err != nil {
		return nil, fmt.Errorf("decode its service rules: %w", err)
	}
	return routes, nil
}

// route is what a node reports as a svcproxy.Route. That package builds only on Linux.
type route struct {
	Address         netip.AddrPort
	Protocol, Owner string
	Endpoints       []netip.AddrPort
}

func (r route) describeEndpoints() string {
	var endpoints []string
	for _, e := range r.Endpoints {
		endpoints = append(endpoints, e.String())
	}
	return cmp.Or(strings.Join(endpoints, ","), "<none>")
}
