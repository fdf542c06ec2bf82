package podspec

import (
	"cmp"
	"maps"
	"strings"

	"github.com/distribution/reference"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

// DefaultTemplate sets the defaults of a pod template. It omits the defaults of DefaultPod, so
// that templates stay as written.
func DefaultTemplate(t *corev1.PodTemplateSpec) { Default(&t.Spec) }

// Default sets the defaults that both pods and templates get. It is idempotent.
func Default(s *corev1.PodSpec) {
	setString(&s.RestartPolicy, corev1.RestartPolicyAlways)
	setString(&s.DNSPolicy, corev1.DNSClusterFirst)
	setString(&s.SchedulerName, corev1.DefaultSchedulerName)
	setPtr(&s.TerminationGracePeriodSeconds, corev1.DefaultTerminationGracePeriodSeconds)
	if s.SecurityContext == nil {
		s.SecurityContext = &corev1.PodSecurityContext{}
	}
	s.ServiceAccountName = cmp.Or(s.ServiceAccountName, s.DeprecatedServiceAccount)
	s.DeprecatedServiceAccount = s.ServiceAccountName
	for i := range s.Volumes {
		defaultVolume(&s.Volumes[i].VolumeSource)
	}
	roundUp(s.Overhead)
	if s.Resources != nil {
		roundUp(s.Resources.Requests)
		roundUp(s.Resources.Limits)
	}
	eachContainer(s, defaultContainer)
}

// roundUp rounds quantities up to whole thousandths, the smallest supported unit.
func roundUp(l corev1.ResourceList) {
	for name, q := range l {
		if q.RoundUp(resource.Milli) {
			continue // already exact
		}
		l[name] = q
	}
}

// DefaultPod sets the defaults that only pods get, after Default: requests from limits, host ports
// on the host network, and service links.
func DefaultPod(s *corev1.PodSpec) {
	setPtr(&s.EnableServiceLinks, corev1.DefaultEnableServiceLinks)
	for _, list := range [][]corev1.Container{s.InitContainers, s.Containers} {
		for i := range list {
			list[i].Resources.Requests = WithDefaults(list[i].Resources.Requests, list[i].Resources.Limits)
			if s.HostNetwork {
				defaultHostPorts(list[i].Ports)
			}
		}
	}
}

// DefaultPodResources completes the pod-level resources, if there are any, from those of the containers. It must run only when a pod
// is created or resized, and after admission has added containers and their defaults.
func DefaultPodResources(s *corev1.PodSpec) {
	if !hasPodResources(s) {
		return
	}
	r := s.Resources
	requests, limits := containerTotals(s)
	for name, q := range limits {
		if _, requested := r.Requests[name]; hugePages(name) && !requested {
			r.Limits = WithDefaults(r.Limits, corev1.ResourceList{name: q})
		}
	}
	maps.DeleteFunc(requests, func(name corev1.ResourceName, _ resource.Quantity) bool { return !Resizable(name) })
	for name, q := range WithDefaults(requests, r.Limits) {
		if podLevelResource(name) {
			r.Requests = WithDefaults(r.Requests, corev1.ResourceList{name: q})
		}
	}
	for name, request := range r.Requests {
		limit, bounded := limits[name]
		eachContainer(s, func(c *corev1.Container) {
			_, ok := c.Resources.Limits[name]
			bounded = bounded && ok
		})
		if request.Cmp(limit) > 0 {
			limit = request
		}
		if bounded && podLevelResource(name) {
			r.Limits = WithDefaults(r.Limits, corev1.ResourceList{name: limit})
		}
	}
}

func defaultHostPorts(ports []corev1.ContainerPort) {
	for i := range ports {
		if ports[i].HostPort == 0 {
			ports[i].HostPort = ports[i].ContainerPort
		}
	}
}

func defaultContainer(c *corev1.Container) {
	setString(&c.TerminationMessagePath, corev1.TerminationMessagePathDefault)
	setString(&c.TerminationMessagePolicy, corev1.TerminationMessageReadFile)
	setString(&c.ImagePullPolicy, pullPolicy(c.Image))
	roundUp(c.Resources.Requests)
	roundUp(c.Resources.Limits)
	for i := range c.Ports {
		setString(&c.Ports[i].Protocol, corev1.ProtocolTCP)
	}
	for i := range c.Env {
		if from := c.Env[i].ValueFrom; from != nil {
			defaultFieldRef(from.FieldRef)
			if from.FileKeyRef != nil {
				setPtr(&from.FileKeyRef.Optional, false)
			}
		}
	}
	for _, p := range []*corev1.Probe{c.LivenessProbe, c.ReadinessProbe, c.StartupProbe} {
		defaultProbe(p)
	}
	if l := c.Lifecycle; l != nil {
		for _, h := range []*corev1.LifecycleHandler{l.PostStart, l.PreStop} {
			if h != nil {
				defaultHTTPGet(h.HTTPGet)
			}
		}
	}
}

// pullPolicy returns Always for the tag latest and for images with neither tag nor digest, and
// IfNotPresent otherwise, also for an invalid name.
func pullPolicy(image string) corev1.PullPolicy {
	name, _, digest := strings.Cut(image, "@")
	_, tag, tagged := strings.Cut(name[strings.LastIndex(name, "/")+1:], ":")
	namesVersion := tagged || digest
	if namesVersion && tag != "latest" {
		return corev1.PullIfNotPresent
	}
	if _, err := reference.ParseNormalizedNamed(name); err != nil {
		return corev1.PullIfNotPresent
	}
	return corev1.PullAlways
}

func defaultProbe(p *corev1.Probe) {
	if p == nil {
		return
	}
	setNumber(&p.TimeoutSeconds, 1)
	setNumber(&p.PeriodSeconds, 10)
	setNumber(&p.SuccessThreshold, 1)
	setNumber(&p.FailureThreshold, 3)
	defaultHTTPGet(p.HTTPGet)
	if p.GRPC != nil {
		setPtr(&p.GRPC.Service, "")
	}
}

func defaultHTTPGet(h *corev1.HTTPGetAction) {
	if h != nil {
		setString(&h.Path, "/")
		setString(&h.Scheme, corev1.URISchemeHTTP)
	}
}

func defaultFieldRef(f *corev1.ObjectFieldSelector) {
	if f != nil {
		setString(&f.APIVersion, "v1")
	}
}

// eachContainer visits init, app and ephemeral containers, in that order.
func eachContainer(s *corev1.PodSpec, visit func(*corev1.Container)) {
	for i := range s.InitContainers {
		visit(&s.InitContainers[i])
	}
	for i := range s.Containers {
		visit(&s.Containers[i])
	}
	for i := range s.EphemeralContainers {
		c := corev1.Container(s.EphemeralContainers[i].EphemeralContainerCommon)
		visit(&c)
		s.EphemeralContainers[i].EphemeralContainerCommon = corev1.EphemeralContainerCommon(c)
	}
}

func setString[T ~string](to *T, value T) {
	if *to == "" {
		*to = value
	}
}

func setNumber(to *int32, value int32) {
	if *to == 0 {
		*to = value
	}
}

func setPtr[T any](to **T, value T) {
	if *to == nil {
		*to = &value
	}
}

// WithDefaults adds to list the quantities of defaults that it lacks, and returns list.
func WithDefaults(list, defaults corev1.ResourceList) corev1.ResourceList {
	for name, q := range defaults {
		if _, ok := list[name]; ok {
			continue
		}
		if list == nil {
			list = corev1.ResourceList{}
		}
		list[name] = q.DeepCopy()
	}
	return list
}
