package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"path"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/report/routepages"
)

const (
	ingressesHeading = "NAMESPACE\tINGRESS\tURL\tBACKEND\tREADY\tCANARY\tCERTIFICATE"
	gatewaysHeading  = "NAMESPACE\tGATEWAY\tADDRESSES\tPORTS"
	routesHeading    = "NAMESPACE\tROUTE\tGATEWAY\tURL\tBACKEND\tREADY\tCERTIFICATE"
)

func (c *ingressCommands) list() *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:               "list",
		Aliases:           []string{"ls"},
		Short:             "List the URLs of Ingresses and routes, with their Gateways, backends and certificates",
		Args:              cobra.NoArgs,
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	cmd.Flags().BoolVarP(&all, "all-namespaces", "A", false, "list the URLs of all namespaces")
	return c.onConnection(cmd, func(ctx context.Context, conn *grpc.ClientConn, _ []string) error {
		namespace, _, err := c.flags.ToRawKubeConfigLoader().Namespace()
		if err != nil {
			return err
		}
		if all {
			namespace = metav1.NamespaceAll
		}
		limit, err := c.statusLimit()
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		list, err := routepages.All(ctx, wherryv1.NewRoutesClient(conn), namespace)
		if err != nil {
			return err
		}
		c.warnAll(list.GetWarnings())
		if len(list.GetRoutes()) == 0 {
			fmt.Fprintln(c.ErrOut, "No URLs are served")
		}
		return printRoutes(c.Out, list)
	})
}

// printRoutes prints the tables of Ingresses, Gateways and routes, and then the problems.
func printRoutes(out io.Writer, list *wherryv1.ListRoutesResponse) error {
	rows := map[string][][]string{} // by heading
	for _, r := range list.GetRoutes() {
		if r.GetSource().GetKind() == "Ingress" {
			rows[ingressesHeading] = append(rows[ingressesHeading], ingressRow(r))
		} else {
			rows[routesHeading] = append(rows[routesHeading], routeRow(r))
		}
	}
	for _, g := range list.GetGateways() {
		rows[gatewaysHeading] = append(rows[gatewaysHeading], gatewayRow(g))
	}
	w := newTable(out)
	gap := ""
	for _, heading := range []string{ingressesHeading, gatewaysHeading, routesHeading} {
		if len(rows[heading]) > 0 {
			fmt.Fprintln(w, gap+heading) // after an empty line, the columns are aligned anew
			gap = "\n"
		}
		for _, row := range rows[heading] {
			printRow(w, row...)
		}
	}
	if len(list.GetProblems()) > 0 {
		fmt.Fprintln(w, "\nProblems:")
	}
	for _, p := range list.GetProblems() {
		name := path.Join(p.GetObject().GetNamespace(), p.GetObject().GetName())
		if kind := p.GetObject().GetKind(); kind != "Ingress" {
			name = strings.ToLower(kind) + " " + name
		}
		printRow(w, "  "+name+": "+p.GetMessage())
	}
	return w.Flush()
}

func ingressRow(r *wherryv1.Route) []string {
	source := r.GetSource()
	backends, ready := routeTargets(r)
	return []string{source.GetNamespace(), source.GetName(), routeURL(r), backends, ready, canaryText(r.GetCanary()), routeCertificate(r)}
}

func routeRow(r *wherryv1.Route) []string {
	source := r.GetSource()
	name := strings.ToLower(source.GetKind()) + "/" + source.GetName()
	gateway := cmp.Or(path.Join(r.GetGateway().GetNamespace(), r.GetGateway().GetName()), unreadableCell)
	backends, ready := routeTargets(r)
	return []string{source.GetNamespace(), name, gateway, routeURL(r), backends, ready, routeCertificate(r)}
}

func gatewayRow(g *wherryv1.Gateway) []string {
	source := g.GetSource()
	var ports []string
	for _, port := range g.GetPorts() {
		ports = append(ports, strconv.Itoa(int(port)))
	}
	none := fmt.Sprintf("none; see `wherry why gateway/%s -n %s`", source.GetName(), source.GetNamespace())
	addresses := cmp.Or(strings.Join(g.GetAddresses(), ","), none)
	return []string{source.GetNamespace(), source.GetName(), addresses, cmp.Or(strings.Join(ports, ","), "-")}
}
