package core

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
)

// Pod returns the definition of the Pod kind.
func Pod() *api.Kind {
	return &api.Kind{
		Version: "v1", Kind: "Pod",
		Resource: "pods", Singular: "pod",
		Warn:       api.Warn(warnPod),
		ShortNames: []string{"po"},
		Categories: []string{"all"},
		Namespaced: true,
		Verbs:      api.AllVerbs(),
		Subresources: []api.Subresource{
			{Name: "attach", Kind: "PodAttachOptions", Verbs: []string{"create", "get"}},
			{Name: "binding", Kind: "Binding", New: func() runtime.Object {
				return &corev1.Binding{}
			}, Verbs: []string{"create"}, ByServer: true},
			{Name: "ephemeralcontainers", Verbs: statusVerbs(), OnUpdate: api.OnPair(KeepForEphemeral),
				ValidateUpdate: api.CheckPair(ValidateEphemeralUpdate)},
			{Name: "eviction", Group: "policy", Version: "v1", Kind: "Eviction", New: func() runtime.Object {
				return &policyv1.Eviction{}
			}, Verbs: []string{"create"}},
			{Name: "exec", Kind: "PodExecOptions", Verbs: []string{"create", "get"}},
			{Name: "log", Verbs: []string{"get"}},
			{Name: "portforward", Kind: "PodPortForwardOptions", Verbs: []string{"create", "get"}},
			{Name: "proxy", Kind: "PodProxyOptions", Verbs: proxyVerbs()},
			{Name: "resize", Verbs: statusVerbs(), OnUpdate: api.OnPair(KeepForResize),
				ValidateUpdate: api.CheckPair(ValidateResizeUpdate)},
			{Name: "status", Verbs: statusVerbs()},
		},
		New: func() api.Object { return &corev1.Pod{} },
		Default: api.On(func(p *corev1.Pod) {
			podspec.Default(&p.Spec)
			podspec.DefaultPod(&p.Spec)
			roundUpStatus(&p.Status)
			if *p.Spec.TerminationGracePeriodSeconds < 0 {
				p.Spec.TerminationGracePeriodSeconds = new(int64(1))
			}
		}),
		OnCreate: api.On(func(p *corev1.Pod) {
			p.Status = corev1.PodStatus{Phase: corev1.PodPending, QOSClass: podspec.QOS(&p.Spec)}
		}),
		OnUpdate:            api.OnPair(keepForUpdate),
		OnStatus:            api.OnPair(keepOfPod),
		SpecOf:              api.Of(func(p *corev1.Pod) any { return &p.Spec }),
		Validate:            api.Check(validatePod),
		ValidateCreate:      api.Check(validateNewPod),
		ValidateUpdate:      api.CheckPair(validatePodUpdate),
		ValidateStatus:      api.CheckPair(validatePodStatus),
		Columns:             podColumns(),
		Cells:               podCells,
		FieldNames:          podFields(),
		Fields:              api.Of(podValues),
		Grace:               podGrace,
		DeleteAnswersObject: true,
	}
}

// roundUpStatus rounds the quantities in a pod's status like the quantities in its spec.
func roundUpStatus(s *corev1.PodStatus) {
	round := func(allocated corev1.ResourceList, r *corev1.ResourceRequirements) {
		podspec.RoundUp(allocated)
		if r != nil {
			podspec.RoundUp(r.Requests, r.Limits)
		}
	}
	round(s.AllocatedResources, s.Resources)
	for _, list := range [...][]corev1.ContainerStatus{s.InitContainerStatuses, s.ContainerStatuses, s.EphemeralContainerStatuses} {
		for i := range list {
			round(list[i].AllocatedResources, list[i].Resources)
		}
	}
}

// keepForUpdate restores the status, and pod-level resources that a client has dropped because it does not know them.
func keepForUpdate(p, old *corev1.Pod) {
	p.Status = *old.Status.DeepCopy()
	if p.Spec.Resources == nil {
		p.Spec.Resources = old.Spec.Resources.DeepCopy()
	}
}

// keepOfPod restores the fields that a write of /status must not change: the
// spec, the owners, and fields that a client omits because it does not know them.
// It also makes podIP and podIPs agree.
func keepOfPod(p, old *corev1.Pod) {
	p.OwnerReferences = slices.Clone(old.OwnerReferences)
	p.Spec = *old.Spec.DeepCopy()
	s := &p.Status
	s.QOSClass = cmp.Or(s.QOSClass, old.Status.QOSClass)
	s.ExtendedResourceClaimStatus = cmp.Or(s.ExtendedResourceClaimStatus, old.Status.ExtendedResourceClaimStatus.DeepCopy())
	if s.ResourceClaimStatuses == nil {
		s.ResourceClaimStatuses = slices.Clone(old.Status.ResourceClaimStatuses)
	}
	s.ObservedGeneration = cmp.Or(s.ObservedGeneration, old.Status.ObservedGeneration)
	observed := map[corev1.PodConditionType][]int64{}
	for _, c := range old.Status.Conditions {
		observed[c.Type] = append(observed[c.Type], c.ObservedGeneration)
	}
	for i, c := range s.Conditions {
		if was := observed[c.Type]; len(was) > 0 {
			s.Conditions[i].ObservedGeneration = cmp.Or(c.ObservedGeneration, was[0])
			observed[c.Type] = was[1:]
		}
	}
	listedFirst := len(s.PodIPs) > 0 && s.PodIPs[0].IP == s.PodIP
	if s.PodIP != "" && !listedFirst {
		s.PodIPs = []corev1.PodIP{{IP: s.PodIP}}
	}
	if s.PodIP == "" && len(s.PodIPs) > 0 {
		s.PodIP = s.PodIPs[0].IP
	}
}

// podGrace returns the requested grace period or, without a request, the pod's
// own grace period. It is 0 for a pod that has no running containers.
func podGrace(obj api.Object, asked *int64) int64 {
	p := obj.(*corev1.Pod)
	if p.Spec.NodeName == "" || podstate.Done(p) {
		return 0
	}
	grace := int64(0)
	if asked != nil {
		grace = *asked
	} else if p.Spec.TerminationGracePeriodSeconds != nil {
		grace = *p.Spec.TerminationGracePeriodSeconds
	}
	if grace < 0 {
		return 1
	}
	return grace
}

func podFields() []string {
	return []string{
		"spec.nodeName", "spec.restartPolicy", "spec.schedulerName", "spec.serviceAccountName", "spec.hostNetwork",
		"status.phase", "status.podIP", "status.podIPs", "status.nominatedNodeName",
	}
}

func podValues(p *corev1.Pod) map[string]string {
	ips := make([]string, len(p.Status.PodIPs))
	for i, ip := range p.Status.PodIPs {
		ips[i] = ip.IP
	}
	return map[string]string{
		"spec.nodeName":            p.Spec.NodeName,
		"spec.restartPolicy":       string(p.Spec.RestartPolicy),
		"spec.schedulerName":       p.Spec.SchedulerName,
		"spec.serviceAccountName":  p.Spec.ServiceAccountName,
		"spec.hostNetwork":         strconv.FormatBool(p.Spec.HostNetwork),
		"status.phase":             string(p.Status.Phase),
		"status.podIP":             p.Status.PodIP,
		"status.podIPs":            strings.Join(ips, ","),
		"status.nominatedNodeName": p.Status.NominatedNodeName,
	}
}
