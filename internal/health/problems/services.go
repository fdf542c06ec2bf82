package problems

import (
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

// checkServices reports Services without a ready endpoint, and load balancers without an address.
func checkServices(s *search) {
	for key, svc := range each[*corev1.Service](s, services, "") {
		selectsPods := len(svc.Spec.Selector) > 0 && svc.Spec.Type != corev1.ServiceTypeExternalName
		if selectsPods && !hasEndpoints(s, svc) {
			s.add(noEndpoints(s, key, svc))
		}
		if svc.Spec.Type == corev1.ServiceTypeLoadBalancer && len(svc.Status.LoadBalancer.Ingress) == 0 {
			s.add(noAddress(s, key, svc))
		}
	}
}

func hasEndpoints(s *search, svc *corev1.Service) bool {
	ready := func(e discoveryv1.Endpoint) bool { return ptr.Deref(e.Conditions.Ready, true) }
	for r := range s.snap.EndpointSlices(svc.Namespace, svc.Name) {
		slice := get[*discoveryv1.EndpointSlice](s, r.Key)
		if slice == nil {
			continue
		}
		hasPorts := len(slice.Ports) > 0 || len(svc.Spec.Ports) == 0
		if hasPorts && slices.ContainsFunc(slice.Endpoints, ready) {
			return true
		}
	}
	return false
}

// noEndpoints says why a Service has no ready endpoint.
func noEndpoints(s *search, key api.Key, svc *corev1.Service) *Finding {
	f := &Finding{Key: key, Reason: "NoEndpoints", Cause: "it has no ready pod"}
	selector := labels.ValidatedSetSelector(svc.Spec.Selector)
	podKey, pod := selectedPod(s, svc.Namespace, selector)
	if pod != nil && s.failure(podKey) != nil {
		f.Since = s.failure(podKey).Since
		f.Critical = true
		f.blame(s.failure(workloadOf(s.lookup, podKey, pod)))
		return f
	}
	if pod != nil {
		f.Cause = "its pods are ready, but have no port with the name of its targetPort"
		f.Critical = true
		f.Quiet = s.recent(wallclock.Later(lastChange(svc), podstate.ReadySince(pod).Time), moment)
		f.suggest("Correct the targetPort", s.changing(key, editObject(key)))
		return f
	}
	if workload, ok := selectedWorkload(s, svc, selector); ok { // its pods come and go
		f.Quiet = true
		f.blame(s.failure(workload))
		f.suggest("Look at its workload", remedy.Wherry(key.Namespace, "get %s", targetAs(workload.Resource, workload.Name)))
		return f
	}
	f.Cause = "no pod has the labels of its selector, " + selector.String()
	f.Advice = "`wherry get pods --show-labels` shows the labels. Correct the selector"
	f.Remedy = s.changing(key, remedy.Wherry(key.Namespace, "set selector %s KEY=VALUE", target(key)))
	f.Quiet = s.recent(lastChange(svc), moment)
	if owner, ok := s.owner(key); ok && ofOperator(s.snap, owner.Resource) { // such as a database's Service for its replicas
		f.Cause += "; its operator may keep it for later"
		f.Advice = "If it is needed, it has to get pods"
		f.spare = !f.Quiet
		f.Quiet = true
	}
	return f
}

// selectedPod returns the first pod with matching labels that is active or in trouble, or nil.
func selectedPod(s *search, namespace string, selector labels.Selector) (api.Key, *corev1.Pod) {
	for r := range s.snap.Scan(pods, namespace, api.Key{}) {
		if !selector.Matches(labels.Set(r.Index.Labels)) {
			continue
		}
		p := get[*corev1.Pod](s, r.Key)
		if p != nil && (s.failure(r.Key) != nil || podstate.Active(p)) {
			return r.Key, p
		}
	}
	return api.Key{}, nil
}

// selectedWorkload returns the first workload whose pods a Service would select, and reports whether
// there is one.
func selectedWorkload(s *search, svc *corev1.Service, selector labels.Selector) (api.Key, bool) {
	statefulPod := svc.Spec.Selector[appsv1.StatefulSetPodNameLabel]
	for _, t := range s.templates[svc.Namespace] {
		if selector.Matches(t.labels) || strings.HasPrefix(statefulPod, t.workload.Name+"-") {
			return t.workload, true
		}
	}
	return api.Key{}, false
}

func noAddress(s *search, key api.Key, svc *corev1.Service) *Finding {
	f := &Finding{
		Key:      key,
		Aspect:   aspectAddress,
		Reason:   "NoAddress",
		Cause:    "it has no external address",
		Advice:   "Choose a free port, or give Services their own addresses by the setting load-balancer-addresses",
		Remedy:   s.changing(key, editObject(key)),
		Critical: true,
		Quiet:    s.recent(lastChange(svc), moment),
	}
	if c := meta.FindStatusCondition(svc.Status.Conditions, messages.NoAddressCondition); c != nil {
		f.Since = c.LastTransitionTime.Time
		f.Cause += ": " + c.Message
	}
	needsEndpoints := svc.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal
	if needsEndpoints || !slices.ContainsFunc(s.allNodes, placement.NodeReady) {
		f.blame(s.failure(key))
	}
	if class := svc.Spec.LoadBalancerClass; class != nil {
		f.Advice = clip("Start the controller of its loadBalancerClass " + *class + ", or do without that class")
	}
	return f
}

// markNeeded records that an Ingress, a route, a webhook, an API or a pod depends on a Service. A stopped
// workload behind the Service is then a problem. failure is the Service's finding, or nil.
func markNeeded(failure *Finding) {
	if failure == nil {
		return
	}
	if failure.Root().Reason == ReasonScaledToZero || failure.spare {
		failure.Root().Quiet = false
	}
}
