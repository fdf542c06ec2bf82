package movecheck

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// program is something that Wherry replaces, or that cannot run on it as it is. Its lists are separated by spaces.
type program struct {
	name string
	// images and groups list the suffixes of the program's image names and API groups.
	images, groups string
	// controller has parts of the controller's name in its IngressClasses and GatewayClasses.
	controller string
	harm       Harm
	message    string
}

const (
	lastStep = "leave it out, but only when nothing is listed as open"

	proxyBuiltIn    = "the ingress is built in; " + lastStep
	networkBuiltIn  = "the pods' network and NetworkPolicies are built in, and no CNI plug-in can run; " + lastStep
	balancerBuiltIn = "the load balancer is built in; put its addresses into the setting load-balancer-addresses, and leave it out"
	plainBuiltIn    = "Wherry does this itself; leave it out"
	noMesh          = "the ingress is built in, and there is no mesh; " + lastStep
)

var programs = []program{
	{"ingress-nginx", "ingress-nginx/controller ingress-nginx/controller-chroot ingress-nginx-controller nginx-ingress-controller", "",
		"nginx", BuiltIn, proxyBuiltIn},
	{"NGINX", "nginx-ingress nginx-gateway-fabric", "nginx.org", "nginx.org", BuiltIn, proxyBuiltIn},
	{"Traefik", "traefik", "traefik.io traefik.containo.us", "traefik", BuiltIn, proxyBuiltIn},
	{"HAProxy", "haproxy-ingress haproxytech/kubernetes-ingress", "haproxy.org", "haproxy", BuiltIn, proxyBuiltIn},
	{"Envoy Gateway", "envoyproxy/gateway", "gateway.envoyproxy.io", "envoy", BuiltIn, proxyBuiltIn},
	{"Contour", "contour", "projectcontour.io", "contour", BuiltIn, proxyBuiltIn},
	{"Kong", "kong kong/kubernetes-ingress-controller", "konghq.com", "kong", BuiltIn, proxyBuiltIn},
	{"kgateway", "kgateway", "kgateway.dev kuadrant.io", "kgateway", BuiltIn, proxyBuiltIn},
	{"APISIX", "apisix apisix-ingress-controller", "apisix.apache.org", "apisix", BuiltIn, proxyBuiltIn},
	{"Istio", "istio/pilot istio-release/pilot proxyv2 ztunnel install-cni", "istio.io", "istio", BuiltIn, noMesh},
	{"Cilium", "cilium cilium-envoy cilium/operator-generic hubble-relay hubble-ui", "cilium.io", "cilium", BuiltIn, networkBuiltIn},
	{"Calico", "calico/node calico/kube-controllers tigera/operator", "projectcalico.org tigera.io", "", BuiltIn, networkBuiltIn},
	{"a CNI plug-in", "flannel kube-router kube-ovn weave-kube antrea-agent-ubuntu", "kubeovn.io antrea.io policy.networking.k8s.io", "",
		BuiltIn, networkBuiltIn},
	{"MetalLB", "metallb/controller metallb/speaker", "metallb.io", "", BuiltIn, balancerBuiltIn},
	{"a load balancer", "klipper-lb kube-vip-cloud-provider purelb/allocator purelb/lbnodeagent", "purelb.io", "",
		BuiltIn, balancerBuiltIn},
	{"kube-vip", "kube-vip", "", "", BuiltIn, "use the settings api-address and load-balancer-addresses, and leave it out"},
	{"CoreDNS", "coredns k8s-dns-node-cache", "", "", BuiltIn,
		"the cluster's DNS is built in; unless it serves your LAN, put its forwarders into the setting dns-forward, and leave it out"},
	{"Kubernetes", "kube-proxy kube-apiserver kube-controller-manager", "k3s.cattle.io", "", BuiltIn, plainBuiltIn},
	{"metrics-server", "metrics-server", "", "", BuiltIn, plainBuiltIn},
	{"Spegel", "spegel", "", "", BuiltIn, plainBuiltIn},
	{"Reloader", "stakater/reloader", "", "", BuiltIn, "its annotations work without it; leave it out"},
	{"local-path-provisioner", "local-path-provisioner", "", "", BuiltIn, "the class local also serves local-path; leave it out"},
	{"Multus", "multus-cni", "cni.cncf.io", "", CannotRun, "a pod has one network; leave it out, and use hostNetwork for the LAN"},
	{"k3s' Helm controller", "klipper-helm", "helm.cattle.io", "", CannotRun, "it is not built; use `helm install`, Flux or Argo CD"},
	{"an upgrader of nodes", "system-upgrade-controller tuppr", "upgrade.cattle.io tuppr.home-operations.com talos.dev", "", CannotRun,
		"it needs k3s or Talos; leave it out, and use `wherry cluster upgrade`"},
	{"NVIDIA's GPU Operator", "nvidia/gpu-operator", "", "", CannotRun, "it needs containerd; use the device plug-in with CDI"},
}

// tunnels has the images whose pods bring requests from the Internet. They stay, so they are not among the programs.
var tunnels = program{images: "cloudflared fosrl/newt " + tcpTunnels.images}

// tcpTunnels has the tunnels that may forward connections without reading their requests.
var tcpTunnels = program{images: "frpc rathole inlets-pro"}

// programOf returns the program to which a workload or a custom object belongs, or nil.
func programOf(o *object) *program {
	for i := range programs {
		p := &programs[i]
		if p.container(o) != nil || endsWithOneOf(o.group, p.groups, ".") {
			return p
		}
	}
	return nil
}

// container returns a workload's main container if that runs the program, or nil. A sidecar does not make a workload the program's.
func (p *program) container(o *object) *corev1.Container {
	if o.pod == nil || len(o.pod.Spec.Containers) == 0 {
		return nil
	}
	c := &o.pod.Spec.Containers[0]
	image, _, _ := strings.Cut(c.Image, "@")
	if i := strings.LastIndexByte(image, ':'); i > strings.LastIndexByte(image, '/') {
		image = image[:i]
	}
	// k3s' copies have names such as rancher/mirrored-library-traefik.
	if endsWithOneOf(image, p.images, "/") || strings.Contains(image, "rancher/") && endsWithOneOf(image, p.images, "-") {
		return c
	}
	return nil
}

func endsWithOneOf(name, ends, separator string) bool {
	return slices.ContainsFunc(strings.Fields(ends), func(end string) bool { return strings.HasSuffix(separator+name, separator+end) })
}

// staysInstalled reports whether the name of a class or its controller is that of a tunnel or an access proxy. The ingress is no
// replacement for those. A name such as nginx-tailscale means an ordinary controller behind the tunnel.
func staysInstalled(name string) bool {
	isOrdinary := slices.ContainsFunc(programs, func(p program) bool { return mentions(name, p.controller) })
	return !isOrdinary && mentions(name, "tailscale cloudflare ngrok pomerium netbird twingate pangolin")
}
