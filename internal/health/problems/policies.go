package problems

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/labelselector"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/routing"
)

// flow is a TCP connection between two pods.
type flow struct {
	from, to *corev1.Pod
	port     int32
	named    podspec.NamedPorts // of the pod to
}

// obstacle is a policy that isolates one end of a flow, while no policy allows the flow. The zero value means no obstacle.
type obstacle struct {
	policy    *networkingv1.NetworkPolicy
	direction networkingv1.PolicyType
	port      int32
}

// podPort is a port of a pod.
type podPort struct {
	pod  *corev1.Pod
	port int32
}

// policyCheck examines the flows from ingressd. Many routes may lead to the same pods, so it keeps its results.
type policyCheck struct {
	search    *search
	policies  answers[string, []*networkingv1.NetworkPolicy]
	pods      answers[string, []*corev1.Pod]
	backends  answers[api.Key, []*corev1.Pod] // by Service
	obstacles answers[podPort, obstacle]
	ports     answers[*corev1.Pod, podspec.NamedPorts]
	sizes     answers[*networkingv1.NetworkPolicy, int]
	account   policyAccount         // of the current connection
	work      map[policyAccount]int // the bytes of the policies that were applied
}

// policyAccount has the namespaces of a route and of its Service, so that neither can use up the work of the other's remaining routes.
type policyAccount struct{ route, service string }

// maxPolicyWork ends the check for one policyAccount, since all namespaces wait for one search.
const maxPolicyWork = 64 << 20

// checkPolicies reports the Ingresses and routes whose backend or authentication server a NetworkPolicy closes to ingressd.
func checkPolicies(s *search, connections []ingresses.Connection) {
	c := &policyCheck{search: s, work: map[policyAccount]int{}}
	groups := firstOfGroup[string]{}
	for _, to := range connections {
		unrestricted := len(c.policiesIn(to.Service.Namespace))+len(c.policiesIn(routing.Namespace)) == 0
		if unrestricted || s.find(sourceKey(to.For), aspectNetwork) != nil {
			continue
		}
		c.account = policyAccount{route: sourceKey(to.For).Namespace, service: to.Service.Namespace}
		if o := c.obstacleTo(to); o.policy != nil {
			f := s.add(blockedByPolicy(s, to, o))
			if !f.Quiet { // a new route must not hide the outage of an older route
				groups.add(f.Namespace+" "+f.Remedy.String(), f)
			}
		}
	}
}

func blockedByPolicy(s *search, to ingresses.Connection, o obstacle) *Finding {
	key := sourceKey(to.For)
	policy := keyOf(view.Policies, o.policy.Namespace, o.policy.Name)
	isNew := func(obj api.Object) bool {
		// Another namespace could keep changing its policy or its Service, and so keep this finding quiet.
		mayCount := obj != nil && (obj.GetNamespace() == key.Namespace || obj.GetNamespace() == routing.Namespace)
		return mayCount && s.recent(lastChange(obj), moment)
	}
	f := &Finding{
		Key:      key,
		Aspect:   aspectNetwork,
		Reason:   "BlockedByPolicy",
		Cause:    "a NetworkPolicy keeps the ingress from reaching its Service " + to.Service.Name,
		Critical: true,
		Quiet:    isNew(s.lookup(key)) || isNew(to.Service) || isNew(o.policy),
	}
	f.refine(fmt.Sprintf("the NetworkPolicy %s/%s keeps the ingress from reaching port %d behind its Service %s",
		policy.Namespace, policy.Name, o.port, to.Service.Name), policy)
	const rule = `{"%s":[{"namespaceSelector":{"matchLabels":{"` + corev1.LabelMetadataName + `":"%s"}}}],"ports":[{"port":%s}]}`
	port := remedy.Index(int(o.port))
	field := remedy.Word("ingress")
	value := remedy.Format(rule, remedy.Word("from"), remedy.Namespace(routing.Namespace), port)
	hasRules := len(o.policy.Spec.Ingress) > 0
	if o.direction == networkingv1.PolicyTypeEgress {
		field = remedy.Word("egress")
		value = remedy.Format(rule, remedy.Word("to"), remedy.Namespace(to.Service.Namespace), port)
		hasRules = len(o.policy.Spec.Egress) > 0
	}
	patch := remedy.Format(`[{"op":"add","path":"/spec/%s","value":[%s]}]`, field, value)
	if hasRules {
		patch = remedy.Format(`[{"op":"add","path":"/spec/%s/-","value":%s}]`, field, value)
	}
	command := remedy.Wherry(policy.Namespace, "patch %s --type=json -p %s", targetAs("networkpolicy", policy.Name), patch)
	f.suggest("Allow the ingress to reach that port", s.changing(policy, command))
	return f
}

func (c *policyCheck) policiesIn(namespace string) []*networkingv1.NetworkPolicy {
	return c.policies.get(namespace, func() (list []*networkingv1.NetworkPolicy) {
		for _, p := range each[*networkingv1.NetworkPolicy](c.search, view.Policies, namespace) {
			list = append(list, p)
		}
		return list
	})
}

// podsWith returns the running pods with some labels. It leaves out the pods on their node's network, which no policy selects.
func (c *policyCheck) podsWith(namespace string, set labels.Set) []*corev1.Pod {
	all := c.pods.get(namespace, func() (list []*corev1.Pod) {
		for _, p := range each[*corev1.Pod](c.search, pods, namespace) {
			if podstate.Active(p) && p.Status.PodIP != "" && !p.Spec.HostNetwork {
				list = append(list, p)
			}
		}
		return list
	})
	selector := labels.ValidatedSetSelector(set)
	return slices.DeleteFunc(slices.Clone(all), func(p *corev1.Pod) bool { return !selector.Matches(labels.Set(p.Labels)) })
}

// obstacleTo returns the first obstacle between any pod of ingressd and any pod of a Service.
func (c *policyCheck) obstacleTo(to ingresses.Connection) obstacle {
	service := keyOf(services, to.Service.Namespace, to.Service.Name)
	backends := c.backends.get(service, func() []*corev1.Pod { return c.podsWith(service.Namespace, to.Service.Spec.Selector) })
	for _, pod := range backends {
		for _, port := range tcpNumbers(c.namedPortsOf(pod), to.Port) {
			if c.work[c.account] > maxPolicyWork {
				return obstacle{}
			}
			if o := c.obstacles.get(podPort{pod, port}, func() obstacle { return c.obstacleAt(pod, port) }); o.policy != nil {
				return o
			}
		}
	}
	return obstacle{}
}

func (c *policyCheck) obstacleAt(pod *corev1.Pod, port int32) obstacle {
	for _, proxy := range c.podsWith(routing.Namespace, labels.Set{"app.kubernetes.io/name": routing.Name}) {
		f := flow{from: proxy, to: pod, port: port, named: c.namedPortsOf(pod)}
		o := cmp.Or(c.checkEnd(f, pod, networkingv1.PolicyTypeIngress), c.checkEnd(f, proxy, networkingv1.PolicyTypeEgress))
		if o.policy != nil {
			return o
		}
	}
	return obstacle{}
}

// checkEnd applies the policies of one end of a flow.
func (c *policyCheck) checkEnd(f flow, end *corev1.Pod, direction networkingv1.PolicyType) (first obstacle) {
	for _, p := range c.policiesIn(end.Namespace) {
		c.work[c.account] += c.sizes.get(p, p.Spec.Size)
		if !slices.Contains(p.Spec.PolicyTypes, direction) || !labelselector.Matches(&p.Spec.PodSelector, end.Labels) {
			continue
		}
		if c.allows(p, f, direction) {
			return obstacle{}
		}
		first = cmp.Or(first, obstacle{policy: p, direction: direction, port: f.port})
	}
	return first
}

func (c *policyCheck) allows(p *networkingv1.NetworkPolicy, f flow, direction networkingv1.PolicyType) bool {
	if direction == networkingv1.PolicyTypeEgress {
		return slices.ContainsFunc(p.Spec.Egress, func(r networkingv1.NetworkPolicyEgressRule) bool {
			return f.hasPortIn(r.Ports) && c.isAmong(f.to, r.To, p.Namespace)
		})
	}
	return slices.ContainsFunc(p.Spec.Ingress, func(r networkingv1.NetworkPolicyIngressRule) bool {
		return f.hasPortIn(r.Ports) && c.isAmong(f.from, r.From, p.Namespace)
	})
}

// isAmong reports whether the peers of a rule in a namespace include a pod.
func (c *policyCheck) isAmong(pod *corev1.Pod, peers []networkingv1.NetworkPolicyPeer, namespace string) bool {
	return len(peers) == 0 || slices.ContainsFunc(peers, func(peer networkingv1.NetworkPolicyPeer) bool {
		switch {
		case peer.IPBlock != nil:
			return isInBlock(pod, peer.IPBlock)
		case peer.PodSelector != nil && !labelselector.Matches(peer.PodSelector, pod.Labels):
			return false
		case peer.NamespaceSelector == nil:
			return pod.Namespace == namespace
		}
		home, ok := c.search.snap.Get(namespaceKey(pod.Namespace))
		return ok && labelselector.Matches(peer.NamespaceSelector, home.Index.Labels)
	})
}

// isInBlock reports whether a block has any address of a pod.
func isInBlock(pod *corev1.Pod, block *networkingv1.IPBlock) bool {
	return slices.ContainsFunc(append([]corev1.PodIP{{IP: pod.Status.PodIP}}, pod.Status.PodIPs...), func(ip corev1.PodIP) bool {
		address, err := netip.ParseAddr(ip.IP)
		has := func(cidr string) bool {
			prefix, err := netip.ParsePrefix(cidr)
			return err == nil && prefix.Contains(address)
		}
		return err == nil && has(block.CIDR) && !slices.ContainsFunc(block.Except, has)
	})
}

// hasPortIn reports whether the ports of a rule include the flow's.
func (f flow) hasPortIn(ports []networkingv1.NetworkPolicyPort) bool {
	return len(ports) == 0 || slices.ContainsFunc(ports, func(p networkingv1.NetworkPolicyPort) bool {
		switch {
		case ptr.Deref(p.Protocol, corev1.ProtocolTCP) != corev1.ProtocolTCP:
			return false
		case p.Port == nil:
			return true
		case p.EndPort != nil:
			return p.Port.IntVal <= f.port && f.port <= *p.EndPort
		}
		return slices.Contains(tcpNumbers(f.named, *p.Port), f.port)
	})
}

func (c *policyCheck) namedPortsOf(pod *corev1.Pod) podspec.NamedPorts {
	return c.ports.get(pod, func() podspec.NamedPorts { return podspec.NamedPortsOf(&pod.Spec) })
}

func tcpNumbers(named podspec.NamedPorts, port intstr.IntOrString) []int32 {
	if port.Type == intstr.String {
		return named.Numbers(port.StrVal, corev1.ProtocolTCP)
	}
	return []int32{port.IntVal}
}
