package movecheck

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/safeyaml"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/protections"
)

// proxy is a workload of another ingress controller. Its own configuration may protect all its routes.
type proxy struct {
	*object
	program *program
	// options has the flags, variables and entries of its configuration, with keys in lower case such as entrypoints.web.address.
	options  map[string]string
	services []*object
}

func findProxies(c *cluster, r *report) (list []*proxy) {
	for _, o := range c.objects {
		program := programOf(o)
		if o.pod == nil || program == nil || !isOneOf(program.name, "ingress-nginx NGINX Traefik HAProxy Kong APISIX Contour") {
			continue
		}
		p := &proxy{object: o, program: program, options: map[string]string{}}
		p.services = c.filter(func(svc *object) bool { return leadsTo(svc, o) })
		p.readFlags(program.container(o))
		p.readConfigMap(c, r)
		switch program.name {
		case "Traefik":
			p.readTraefikFiles(c, r)
		case "ingress-nginx":
			p.checkMounts(r)
		case "Kong", "APISIX", "Contour":
			r.add(NotChecked, p, "its configuration is not read, and may protect all its routes; look at it yourself")
		}
		p.checkScope(r)
		if len(p.services) == 0 && !p.isOnLAN() {
			r.add(NotChecked, "the Service of "+p.String(), "was not read, and may limit the clients; add it to the input")
		}
		list = append(list, p)
	}
	return list
}

func (p *proxy) readFlags(container *corev1.Container) {
	for _, v := range container.Env {
		p.readVariable(v.Name, cmp.Or(v.Value, "$"+v.Name))
	}
	var key string
	for word := range strings.FieldsSeq(strings.Join(slices.Concat(container.Command, container.Args), " ")) { // also a shell's line
		value := word
		if strings.HasPrefix(word, "-") {
			key, value, _ = strings.Cut(strings.TrimLeft(word, "-"), "=")
		}
		p.set(key, strings.ReplaceAll(value, "$(POD_NAMESPACE)", p.Namespace))
	}
}

func (p *proxy) readVariable(name, value string) {
	if key, ok := strings.CutPrefix(name, "TRAEFIK_"); ok {
		p.set(strings.ReplaceAll(key, "_", "."), value)
	}
}

// set adds a tree of values. Commas join the elements of lists.
func (p *proxy) set(key string, tree any) {
	key, _, _ = strings.Cut(strings.ToLower(strings.TrimPrefix(key, ".")), "[")
	for _, value := range at(tree, "") {
		fields, isObject := value.(map[string]any)
		for name, field := range fields {
			p.set(key+"."+name, field)
		}
		if !isObject {
			p.options[key] = strings.TrimPrefix(p.options[key]+","+fmt.Sprint(value), ",")
		}
	}
}

// checkScope reports a proxy that takes its routes by labels or namespaces. The routes that it leaves out may be private.
func (p *proxy) checkScope(r *report) {
	for _, key := range p.keys("") {
		limits := isOneOf(key, `watch-namespace watch-namespace-selector providers.kubernetescrd.labelselector
			providers.kubernetescrd.namespaces providers.kubernetesingress.labelselector providers.kubernetesingress.namespaces`)
		if limits && p.options[key] != "" {
			r.add(NotChecked, p, "serves only the routes that its option %s selects, and Wherry would serve the others at the same "+
				"address; give private routes an IngressClass with its own address, or an allow list", key)
		}
	}
}

// checkMounts reports the files that replace parts of ingress-nginx.
func (p *proxy) checkMounts(r *report) {
	for _, m := range p.program.container(p.object).VolumeMounts {
		if mentions(m.MountPath, "/etc/nginx/template /etc/nginx/lua") {
			r.add(NotChecked, p, "its files in %s may protect all its routes; look at them yourself", m.MountPath)
		}
	}
}

// configMap returns the data of a ConfigMap of the proxy's configuration. The name may have a namespace.
func (p *proxy) configMap(c *cluster, name string, r *report) map[string]any {
	o := c.named("configmaps", p.Namespace, name)
	if o == nil {
		r.add(NotChecked, "ConfigMap "+name+" of "+p.String(), notInInput)
		return nil
	}
	data, _ := o.Content["data"].(map[string]any)
	return data
}

func (p *proxy) readConfigMap(c *cluster, r *report) {
	if name := cmp.Or(p.options["configmap"], p.options["nginx-configmaps"]); name != "" {
		p.set("", p.configMap(c, name, r))
	}
}

// readTraefikFiles reads the ConfigMaps that Traefik mounts or takes variables from.
func (p *proxy) readTraefikFiles(c *cluster, r *report) {
	const byHand = "look there for the middlewares of entry points and routers, and annotate their routes"
	for _, from := range p.program.container(p.object).EnvFrom {
		if from.ConfigMapRef != nil {
			for name, value := range p.configMap(c, from.ConfigMapRef.Name, r) {
				p.readVariable(from.Prefix+name, fmt.Sprint(value))
			}
		}
	}
	for _, v := range p.pod.Spec.Volumes {
		if v.ConfigMap == nil {
			continue
		}
		for name, content := range p.configMap(c, v.ConfigMap.Name, r) {
			var tree map[string]any
			if safeyaml.UnmarshalStrict(fmt.Append(nil, content), &tree) == nil {
				p.set("", tree)
			} else if mentions(name, ".toml .yml .yaml") {
				r.add(NotChecked, p, "its file %s is not plain YAML; %s", name, byHand)
			}
		}
	}
	if len(p.keys("entrypoints.")) == 0 || len(p.keys("http.routers.")) > 0 {
		r.add(NotChecked, p, "has entry points or routers in a file or a Secret; %s", byHand)
	}
	p.checkFileProvider(r)
}

// checkFileProvider reports the volumes other than ConfigMaps from which Traefik takes its dynamic configuration.
func (p *proxy) checkFileProvider(r *report) {
	source := cmp.Or(p.options["providers.file.directory"], p.options["providers.file.filename"])
	if source == "" {
		return
	}
	for _, m := range p.program.container(p.object).VolumeMounts {
		wasRead := func(v corev1.Volume) bool { return v.Name == m.Name && v.ConfigMap != nil }
		if beneath.Overlap(path.Clean(source), path.Clean(m.MountPath)) && !slices.ContainsFunc(p.pod.Spec.Volumes, wasRead) {
			r.add(NotChecked, p, "has configuration in its volume %s, which was not read; look there for TLS options and routers", m.Name)
		}
	}
}

// keys returns the sorted keys of the options with a prefix.
func (p *proxy) keys(prefix string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(p.options)), func(key string) bool { return !strings.HasPrefix(key, prefix) })
}

// isBehindProxy reports whether the proxy learns the client's address from another proxy.
func (p *proxy) isBehindProxy() bool {
	return slices.ContainsFunc(p.keys(""), func(key string) bool {
		const words = "forwardedheaders. proxyprotocol. use-forwarded-headers use-proxy-protocol enable-real-ip set-real-ip-from"
		return mentions(key, words) && p.options[key] != "false"
	})
}

// expectsProxyProtocol reports whether the proxy learns the client's address by the PROXY protocol.
func (p *proxy) expectsProxyProtocol() bool {
	return slices.ContainsFunc(p.keys(""), func(key string) bool {
		isSwitch := isOneOf(key, "use-proxy-protocol proxy-protocol") || mentions(key, "proxyprotocol.trustedips proxyprotocol.insecure")
		return isSwitch && !strings.EqualFold(p.options[key], "false")
	})
}

// classFor returns the class to which the proxy is limited for a route's kind, or "".
func (p *proxy) classFor(r *route) string {
	switch {
	case r.gateway != nil:
		return ""
	case r.isForeign():
		return p.options["providers.kubernetescrd.ingressclass"]
	}
	return cmp.Or(p.options["providers.kubernetesingress.ingressclass"], p.options["ingress-class"])
}

// claims reports whether the proxy's flags or labels name a route's class.
func (p *proxy) claims(r *route) bool {
	const instance = "app.kubernetes.io/instance"
	sameRelease := r.class != nil && p.Labels[instance] != "" && p.Labels[instance] == r.class.Labels[instance]
	namesClass := r.className != "" && p.classFor(r) == r.className
	namesController := r.controller != "" && p.options["controller-class"] == r.controller
	return sameRelease || namesClass || namesController
}

// servesByDefault reports whether the proxy would take a route that it does not claim.
func (p *proxy) servesByDefault(r *route) bool {
	if r.controller == "" {
		return true
	}
	return mentions(r.controller, p.program.controller) && p.classFor(r) == ""
}

// servesWithoutClass reports whether the proxy may take an Ingress that has no class, not even by default.
func (p *proxy) servesWithoutClass(r *route) bool {
	switch p.program.name {
	case "ingress-nginx":
		value, isSet := p.options["watch-ingress-without-class"]
		return isSet && value != "false"
	case "Traefik":
		return p.classFor(r) == "" || p.classFor(r) == "traefik"
	}
	return true
}

// proxiesOf returns the proxies that serve a route. If the input does not say which do, it returns all that might.
func proxiesOf(all []*proxy, r *route) []*proxy {
	var possible, certain []*proxy
	for _, p := range all {
		isOtherProgram := (r.class != nil || r.isForeign()) && !mentions(r.controller, p.program.controller)
		switch {
		case r.gateway != nil && p.program.name == "ingress-nginx":
		case p.claims(r):
			certain = append(certain, p)
		case !isOtherProgram, r.hasMoved():
			possible = append(possible, p)
		}
	}
	if len(certain) > 0 {
		return certain
	}
	return possible
}

// front returns the Services and the pods through which clients reach a route.
func front(c *cluster, r *route, proxies []*proxy) (services []*object, pods []metav1.ObjectMeta) {
	for _, p := range proxies {
		services = append(services, p.services...)
		pods = append(pods, metav1.ObjectMeta{Namespace: p.Namespace, Labels: p.pod.Labels})
	}
	generated := slices.DeleteFunc(slices.Clone(c.byResource["services"]), func(svc *object) bool { return !isFrontOf(svc, r) })
	pods = append(pods, c.podsBehind(generated)...)
	if mentions(r.controller, "cilium") || r.hasMoved() {
		pods = append(pods, metav1.ObjectMeta{Labels: labels.Set{"reserved.ingress": ""}})
	}
	if r.gateway != nil && len(pods) == 0 {
		pods = expectedPods(c, r)
	}
	for _, g := range istioGateways(c, r) {
		for _, selector := range at(g.spec(), "selector") {
			fields, _ := selector.(map[string]any)
			set := labels.Set{}
			for key, value := range fields {
				set[key] = fmt.Sprint(value)
			}
			pods = append(pods, metav1.ObjectMeta{Namespace: g.Namespace, Labels: set})
		}
	}
	return append(services, generated...), pods
}

// expectedPods returns the pods that a controller may create for a route's Gateway. Manifests lack them.
func expectedPods(c *cluster, r *route) (pods []metav1.ObjectMeta) {
	g := r.gateway
	set := labels.Set{gatewayName: g.Name, envoyGatewayName: g.Name, envoyGatewayNamespace: g.Namespace, "app.kubernetes.io/name": "envoy"}
	set = labels.Merge(protections.PodLabels(g, g.Content), set) // the controller's labels win
	namespaces := []string{g.Namespace}
	if mentions(r.controller, "envoy") { // by default, Envoy Gateway creates the pods in its own namespace
		set["app.kubernetes.io/component"] = "proxy"
		set["app.kubernetes.io/managed-by"] = "envoy-gateway"
		namespaces = append(namespaces, "envoy-gateway-system")
		for _, o := range c.byResource["deployments.apps"] {
			if p := programOf(o); p != nil && p.name == "Envoy Gateway" {
				namespaces = append(namespaces, o.Namespace)
			}
		}
	}
	for _, namespace := range namespaces {
		pods = append(pods, metav1.ObjectMeta{Namespace: namespace, Labels: set})
	}
	return pods
}

// The labels of the Services and pods that controllers create for a Gateway.
const (
	gatewayName           = "gateway.networking.k8s.io/gateway-name"
	envoyGatewayName      = "gateway.envoyproxy.io/owning-gateway-name"
	envoyGatewayNamespace = "gateway.envoyproxy.io/owning-gateway-namespace"
)

// isFrontOf reports whether a Service is that of a route's Gateway, or of Istio's or Cilium's ingress.
func isFrontOf(svc *object, r *route) bool {
	switch {
	case r.gateway != nil:
		name := cmp.Or(svc.Labels[gatewayName], svc.Labels[envoyGatewayName], svc.Labels["io.cilium.gateway/owning-gateway"])
		return name == r.gateway.Name && cmp.Or(svc.Labels[envoyGatewayNamespace], svc.Namespace) == r.gateway.Namespace
	case mentions(r.controller, "istio"):
		return mentions(svc.Labels["istio"], "ingress gateway")
	}
	return mentions(r.controller, "cilium") && isOneOf(svc.Name, "cilium-ingress cilium-ingress-"+r.Name)
}

// istioGateways returns the Gateways of a VirtualService.
func istioGateways(c *cluster, r *route) []*object {
	names := texts(r.spec(), "gateways")
	return slices.DeleteFunc(slices.Clone(c.byResource[istioGatewayResource]), func(g *object) bool {
		return !slices.Contains(names, g.Name) && !slices.Contains(names, g.Namespace+"/"+g.Name)
	})
}

// serviceGuards returns the limits on the clients of a proxy's Service. spec may also be a template for the Service.
func serviceGuards(source string, spec any, annotations map[string]string) []guard {
	kind := allowList
	if strings.EqualFold(annotations[ciliumRangesPolicy], "deny") {
		kind = denyList
	}
	ranges := append(texts(spec, "loadBalancerSourceRanges"), annotations[corev1.AnnotationLoadBalancerSourceRangesKey])
	list := listGuards(kind, source, ranges...)
	for i := range list {
		list[i].atBalancer = true
	}
	return list
}

const ciliumRangesPolicy = "service.cilium.io/src-ranges-policy"

// isOnLAN reports whether other machines can reach a Service without a tunnel.
func isOnLAN(spec any, defaultType string) bool {
	if staysInstalled(text(spec, "loadBalancerClass")) || !reachesLAN(text(spec, "loadBalancerIP")) {
		return false
	}
	return cmp.Or(text(spec, "type"), defaultType) != "ClusterIP" || slices.ContainsFunc(texts(spec, "externalIPs"), reachesLAN)
}

// isOnLAN reports whether the proxy listens on its nodes' addresses.
func (p *proxy) isOnLAN() bool {
	if !p.pod.Spec.HostNetwork {
		isPublished := func(port corev1.ContainerPort) bool { return port.HostPort != 0 && reachesLAN(port.HostIP) }
		return slices.ContainsFunc(p.program.container(p.object).Ports, isPublished)
	}
	addresses := splitList(p.options["bind-address"])
	for _, key := range p.keys("entrypoints.") {
		if strings.HasSuffix(key, ".address") && !isOneOf(strings.Split(key, ".")[1], "traefik metrics") {
			host, _, _ := net.SplitHostPort(p.options[key]) // empty for all addresses
			addresses = append(addresses, host)
		}
	}
	return len(addresses) == 0 || slices.ContainsFunc(addresses, reachesLAN)
}

// reachesLAN reports whether an address to listen on is neither loopback nor in a tailnet. It may be empty.
func reachesLAN(address string) bool {
	listed := parseNetworks(address)
	return len(listed) == 0 || !within(listed, parseNetworks("127.0.0.0/8,::1,100.64.0.0/10,fd7a:115c:a1e0::/48"))
}
