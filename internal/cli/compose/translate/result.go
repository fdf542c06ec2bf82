package translate

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/keys"
)

// Object is a pointer to a typed object, with its apiVersion, kind and namespace.
type Object interface {
	metav1.Object
	runtime.Object
}

// Result is a translated project. If it has refusals, its objects are incomplete and must not be written.
type Result struct {
	Refusals, Warnings []keys.Finding

	// Namespace has projects.ProjectLabel, which the policies of shared networks require.
	Namespace *corev1.Namespace
	// SharesNetworks means that a service is in a network that other projects can join.
	SharesNetworks bool
	// Networks has the NetworkPolicies of the networks, and OfferSecret. Write them before any workload.
	Networks []Object
	Claims   []Claim
	// Workloads is in the order of their start.
	Workloads []Workload
	// Foreign lists what the routes use outside the project. The user has to agree to it.
	Foreign []Foreign
	// Mounts lists the bind mounts and volumes of all services.
	Mounts []Mount
	// Choices is Options.Choices with the choices of this translation. Record it before the first workload is written.
	Choices map[string]Choice
}

// Foreign describes another project's middleware, or a login server, that a route of a service uses.
type Foreign struct{ Service, Text string }

// Workload is a Deployment or a Job. It runs one service, and the services that join it by `network_mode: service:`.
type Workload struct {
	// Name is the name of Object and of its headless Service, and the value of projects.ServiceLabel.
	Name string
	// Object is an *appsv1.Deployment or a *batchv1.Job. A container may list one containerPort with several host ports,
	// which server-side apply rejects: write such an object by create and update.
	Object Object
	// Support has the Secrets, NetworkPolicies, Services and Ingresses of the workload. Write them before Object.
	Support  []Object
	Services []Service
	// DependsOn lists the services of earlier workloads for which the caller must wait.
	DependsOn []Dependency
}

// Service is a service of the file.
type Service struct {
	Name string
	// Container is a container of the workload. It is an init container if others in its pod depend on it.
	Container string
	// Images has the service's image, and then the images of its pre_start hooks and its volumes.
	Images []string
	// UnhealthyAfter is the time from the container's start after which Docker would give up waiting for its health check.
	// It is 0 without a health check.
	UnhealthyAfter time.Duration
}

// Dependency is an entry of depends_on.
type Dependency struct {
	Service, Workload string
	// Condition is one of compose-go's types.ServiceCondition constants.
	Condition         string
	Required, Restart bool
}

// Claim is a claim that the workloads use. Create it once, and never update it.
type Claim struct {
	Object *corev1.PersistentVolumeClaim
	// Volume is the key in the file's `volumes`, and DockerName the name of Docker's volume. Both are empty for other claims.
	Volume, DockerName string
	// External means that the claim must exist already.
	External bool
	// From is the local directory with which a new claim is filled. If FromFile is set, it is a file, which goes into the
	// claim's root under its base name.
	From     string
	FromFile bool
	// OfImage means that only the image's VOLUME asks for the claim.
	OfImage bool
	// Sized means that Options.Sizes has set the size.
	Sized bool
}

// Fit enlarges a new claim to twice the bytes that will be uploaded, unless the user has chosen its size.
func (c Claim) Fit(bytes int64) {
	const gi = 1 << 30
	size := resource.NewQuantity((2*bytes+gi-1)/gi*gi, resource.BinarySI)
	if requests := c.Object.Spec.Resources.Requests; !c.Sized && size.Cmp(*requests.Storage()) > 0 {
		requests[corev1.ResourceStorage] = *size
	}
}

// Mount is a service's mount of data that outlive its pod. Its data have changed their place if HostPath, Claim or SubPath differs.
type Mount struct {
	Service, Target string
	ReadOnly        bool
	// Source is the absolute local path of a bind mount, which Options.Copy accepts. It is empty for a volume.
	Source string
	// File means that Source is known to be no directory.
	File bool
	// Place is OnNode, InSecret or InClaim.
	Place Place
	// HostPath is set for OnNode.
	HostPath string
	// Claim and SubPath are set for InClaim.
	Claim, SubPath string
}

// Find returns a service and its workload.
func (r *Result) Find(service string) (Workload, Service, bool) {
	for _, w := range r.Workloads {
		if i := slices.IndexFunc(w.Services, func(s Service) bool { return s.Name == service }); i >= 0 {
			return w, w.Services[i], true
		}
	}
	return Workload{}, Service{}, false
}

// Objects returns all objects but the external claims, in an order in which they can be applied.
func (r *Result) Objects() []Object {
	all := []Object{r.Namespace}
	all = append(all, r.Networks...)
	for _, c := range r.Claims {
		if !c.External {
			all = append(all, c.Object)
		}
	}
	for _, w := range r.Workloads {
		all = append(append(all, w.Support...), w.Object)
	}
	return all
}

// Only returns the part of r that the named services need, with or without their dependencies. Its objects are the same as
// in r, so `up SERVICE` and `up` agree. Without names it returns r.
func (r *Result) Only(services []string, dependencies bool) *Result {
	if len(services) == 0 {
		return r
	}
	wanted := map[string]bool{"": true} // findings about the project stay
	for _, name := range services {
		wanted[name] = true
	}
	for _, w := range slices.Backward(r.Workloads) {
		if !slices.ContainsFunc(w.Services, func(s Service) bool { return wanted[s.Name] }) {
			continue
		}
		for _, s := range w.Services {
			wanted[s.Name] = true
		}
		for _, d := range w.DependsOn {
			wanted[d.Service] = wanted[d.Service] || dependencies
		}
	}
	out := *r
	out.Workloads = filter.Slice(r.Workloads, func(w Workload) bool { return wanted[w.Services[0].Name] })
	for i, w := range out.Workloads {
		out.Workloads[i].DependsOn = filter.Slice(w.DependsOn, func(d Dependency) bool { return wanted[d.Service] })
	}
	out.Refusals = filter.Slice(r.Refusals, func(f keys.Finding) bool { return wanted[f.Service] })
	out.Warnings = filter.Slice(r.Warnings, func(f keys.Finding) bool { return wanted[f.Service] })
	out.Foreign = filter.Slice(r.Foreign, func(f Foreign) bool { return wanted[f.Service] })
	out.Mounts = filter.Slice(r.Mounts, func(m Mount) bool { return wanted[m.Service] })
	out.Claims = filter.Slice(r.Claims, func(c Claim) bool {
		return slices.ContainsFunc(out.Mounts, func(m Mount) bool { return m.Claim == c.Object.Name })
	})
	return &out
}
