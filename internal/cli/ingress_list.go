package cli

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/unserved"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/settings"
)

func (c *ingressCommands) list() *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:               "list",
		Aliases:           []string{"ls"},
		Short:             "List the URLs of Ingresses and routes, with their Gateways, backends and certificates",
		Args:              cobra.NoArgs,
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: run(func(ctx context.Context, _ []string) error {
			namespace, _, err := c.flags.ToRawKubeConfigLoader().Namespace()
			if err != nil {
				return err
			}
			if all {
				namespace = metav1.NamespaceAll
			}
			kube, err := c.kubeClient()
			if err != nil {
				return err
			}
			objects, result, err := compileRoutes(ctx, kube, namespace)
			if err != nil {
				return err
			}
			return c.printList(objects, result)
		}),
	}
	cmd.Flags().BoolVarP(&all, "all-namespaces", "A", false, "list the URLs of all namespaces")
	return cmd
}

// routeWarnings returns the reasons why a list of routes may mislead. enabled is the setting ingress.
func routeWarnings(objects *ingressObjects, result ingresses.Result, enabled bool) []string {
	var warnings []string
	if objects.partial {
		warnings = append(warnings, "you may not read the cluster's settings, IngressClasses or other "+
			"namespaces, which can change this list; the Events of an Ingress are exact")
	}
	switch {
	case !enabled:
		warnings = append(warnings, ingressOff())
	case len(result.Served) > 0 && !slices.ContainsFunc(result.Served, hasAddress):
		entry := "Service " + routing.Namespace + "/" + routing.Name
		if g := result.IngressGateway; g != nil {
			entry = "Gateway " + g.Namespace + "/" + g.Name
		}
		warnings = append(warnings, "the "+entry+" has no address, so no request from outside arrives; "+
			"if that lasts, the Events of an Ingress say why: wherry describe ingress")
	}
	return warnings
}

func ingressOff() string {
	const format = `the ingress is off; to turn it on, remove ingress: "false" from the ConfigMap %s/%s`
	return fmt.Sprintf(format, settings.Key.Namespace, settings.Key.Name)
}

// hasAddress reads the copy of the Service's addresses that every reader of an Ingress may see.
func hasAddress(ing *networkingv1.Ingress) bool { return len(ing.Status.LoadBalancer.Ingress) > 0 }

// unrouted returns a Problem for each Ingress that no controller serves. enabled is the setting ingress.
func (o *ingressObjects) unrouted(enabled bool) (out []ingresses.Problem) {
	for _, ing := range o.ingresses {
		if enabled && ingresses.Ours(ing, o.classes) {
			continue
		}
		for _, message := range ingresses.Warnings(ing, o.classes, enabled) {
			if o.forbidden[ingressClasses] {
				message = "not listed, since you may not read the IngressClass that says who serves it; " +
					"check spec.ingressClassName"
			}
			out = append(out, ingresses.Problem{Object: ing, Message: message})
		}
	}
	return out
}

// printList prints the tables of Ingresses, Gateways and routes, and then the problems.
func (c *ingressCommands) printList(objects *ingressObjects, result ingresses.Result) error {
	namespace := objects.namespace
	enabled := settings.Read(objects).Ingress.Enabled
	warnings := routeWarnings(objects, result, enabled)
	t := routeTable{result.Config, objects}
	problems := slices.Concat(result.Problems, objects.unrouted(enabled))
	var gatewayRows, routeRows [][]string
	if objects.gatewaysHidden {
		rows, reported, err := objects.reportedRoutes(namespace)
		if err != nil {
			return err
		}
		if len(rows)+len(reported) > 0 {
			warnings = append(warnings, "routes are listed by their statuses, since you may not read all that their Gateways "+
				"depend on; `wherry status` has all their problems")
		}
		routeRows = rows
		problems = append(slices.DeleteFunc(problems, ofGatewayAPI), reported...)
	} else {
		gatewayRows = t.gatewayRows(result, namespace)
		routeRows = t.listenerRows(namespace)
		problems = append(problems, objects.unserved(enabled)...)
	}
	c.warnAll(warnings)
	ingressRows := t.rows(namespace)
	if len(ingressRows)+len(routeRows) == 0 {
		fmt.Fprintln(c.ErrOut, "No URLs are served")
	}
	w := newTable(c.Out)
	gap := ""
	for _, table := range []struct {
		heading string
		rows    [][]string
	}{{ingressesHeading, ingressRows}, {gatewaysHeading, gatewayRows}, {routesHeading, routeRows}} {
		if len(table.rows) > 0 {
			fmt.Fprintln(w, gap+table.heading) // after an empty line, the columns are aligned anew
			gap = "\n"
		}
		for _, row := range table.rows {
			printRow(w, row...)
		}
	}
	printProblems(w, problems, namespace)
	return w.Flush()
}

func printProblems(w io.Writer, problems []ingresses.Problem, namespace string) {
	heading := "\nProblems:\n"
	for _, p := range problems {
		if !inNamespace(p.Object.GetNamespace(), namespace) {
			continue
		}
		name := path.Join(p.Object.GetNamespace(), p.Object.GetName())
		if obj, ok := p.Object.(*api.Dynamic); ok {
			name = strings.ToLower(obj.Kind) + " " + name
		}
		fmt.Fprintf(w, "%s  %s: %s\n", heading, name, p.Message)
		heading = ""
	}
}

func ofGatewayAPI(p ingresses.Problem) bool {
	_, custom := p.Object.(*api.Dynamic)
	return custom
}

// unserved returns a Problem for each Gateway and route that no controller serves. enabled is the setting ingress.
func (o *ingressObjects) unserved(enabled bool) (out []ingresses.Problem) {
	for _, found := range unserved.Find(o.Custom, enabled) {
		out = append(out, ingresses.Problem{Object: found.Dynamic, Message: strings.TrimSuffix(found.Message+"; "+found.Remedy, "; ")})
	}
	return out
}

// inNamespace reports whether an object's namespace is the one that is shown, which may be all.
func inNamespace(namespace, shown string) bool {
	return shown == metav1.NamespaceAll || namespace == shown
}

const ingressesHeading = "NAMESPACE\tINGRESS\tURL\tBACKEND\tREADY\tCANARY\tCERTIFICATE"

// routeTable describes the routes of a Config.
type routeTable struct {
	routing.Config
	objects *ingressObjects
}

// rows returns a row for each route of a namespace's Ingresses: by host, and then in the order in which routes are
// matched.
func (t routeTable) rows(namespace string) (rows [][]string) {
	shown := func(r *routing.Route) bool {
		hasOwnCanary := r.Canary != nil && inNamespace(r.Canary.Source.Namespace, namespace)
		return inNamespace(r.Source.Namespace, namespace) || hasOwnCanary
	}
	managed := ingresses.Managed(pointers(t.objects.managed))
	for _, name := range slices.Sorted(maps.Keys(t.Hosts)) {
		if _, onListener := routing.HostOf(name); onListener {
			continue
		}
		h := t.Hosts[name]
		for _, r := range append(slices.Clip(h.Routes), h.Default) {
			if r == nil || !shown(r) {
				continue
			}
			scheme, certificate := t.transport(h, r, managed)
			address := scheme + cmp.Or(name, "*") + routePath(r)
			backend, ready := t.backend(r)
			rows = append(rows, []string{
				r.Source.Namespace, r.Source.Name, address, backend, ready, t.canary(r.Canary), certificate,
			})
		}
	}
	return rows
}

// transport returns the scheme of a route's URL, and describes its certificate.
func (t routeTable) transport(
	h *routing.Host, r *routing.Route, managed map[string]*x509.Certificate,
) (scheme, certificate string) {
	if own := t.certificate(h, managed); own != "" {
		return "https://", own
	}
	if r.RedirectToHTTPS {
		return "https://", "self-signed"
	}
	return "http://", "-"
}

func routePath(r *routing.Route) string {
	text := strconv.Quote(r.Path) // shows tabs and line breaks
	text = text[1 : len(text)-1]
	switch r.Match {
	case routing.Prefix:
		return text
	case routing.Exact:
		return text + " (exact)"
	case routing.Regexp, routing.Full:
		return strings.ReplaceAll(text, `\\`, `\`) + " (regexp)"
	}
	return " (default)"
}

// backend returns where a route's requests go, and the number of ready endpoints. The reason of a 503 is a
// Problem.
func (t routeTable) backend(r *routing.Route) (backend, ready string) {
	switch {
	case r.Unavailable != "":
		return cmp.Or(withoutNamespace(r.Backend), "-"), "503, see below"
	case r.Redirect != nil:
		return fmt.Sprintf("%d to %s", r.Redirect.Code, r.Redirect.URL), "-"
	}
	return withoutNamespace(r.Backend), strconv.Itoa(len(t.Backends[r.Backend].Endpoints))
}

func withoutNamespace(key string) string { return key[strings.IndexByte(key, '/')+1:] }

func (t routeTable) canary(c *routing.Canary) string {
	if c == nil {
		return "-"
	}
	share := fmt.Sprintf("%.4g%%", 100*float64(c.Weight)/float64(c.WeightTotal))
	if c.Header != "" {
		share += ", header " + c.Header
	}
	if c.Cookie != "" {
		share += ", cookie " + c.Cookie
	}
	if len(c.SourceRanges) > 0 {
		share += ", source range"
	}
	return fmt.Sprintf("%s to %s (%d ready)",
		share, withoutNamespace(c.Backend), len(t.Backends[c.Backend].Endpoints))
}

// certificate describes the certificate of a host; empty means that the host has none of its own.
func (t routeTable) certificate(h *routing.Host, managed map[string]*x509.Certificate) string {
	switch cert, issued := managed[h.Managed]; {
	case h.KeyPair != "":
		source := "Secret " + withoutNamespace(h.KeyPair)
		if cert := ingresses.Leaf([]byte(t.KeyPairs[h.KeyPair].Certificate)); cert != nil {
			return source + validity(cert.NotAfter)
		}
		return source + ", not readable"
	case h.Managed == "":
		return ""
	case ingresses.FromCA(t.Options, h.Managed):
		return "ingress CA"
	case issued:
		return "ACME" + validity(cert.NotAfter)
	case t.objects.forbidden[managedCertificates]:
		return "ACME"
	}
	return "ACME, not issued yet"
}

func validity(end time.Time) string {
	if end.Before(time.Now()) {
		return ", EXPIRED " + end.UTC().Format(time.DateOnly)
	}
	return ", until " + end.UTC().Format(time.DateOnly)
}
