package translate

import (
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/wherry-project/wherry/internal/base/filter"
)

// arrangePods puts the services into pods, and returns the pods in the order of their start.
func (t *translation) arrangePods() []*pod {
	services := dependenciesFirst(sortedKeys(t.services), func(name string) []string {
		return filter.Slice(sortedKeys(t.services[name].DependsOn), t.runs)
	})
	var pods []*pod
	owners := map[string]string{}
	for _, name := range services {
		owners[name] = t.networkOwner(name)
		if owners[name] == name {
			t.podOf[name] = newPod(t, t.services[name])
			pods = append(pods, t.podOf[name])
		}
	}
	for _, name := range services {
		if owners[name] != name {
			p := t.podOf[owners[name]]
			p.members = append(p.members, t.services[name])
			t.podOf[name] = p
		}
	}
	for _, name := range services {
		t.podOf[name].addDependencies(t.services[name])
	}
	return dependenciesFirst(pods, func(p *pod) []*pod { return p.after })
}

func (t *translation) runs(service string) bool {
	_, ok := t.services[service]
	return ok
}

// dependenciesFirst returns the items and all that they depend on, each after its dependencies.
func dependenciesFirst[T comparable](items []T, dependencies func(T) []T) []T {
	var order []T
	seen := map[T]bool{}
	var visit func([]T)
	visit = func(items []T) {
		for _, item := range items {
			if !seen[item] {
				seen[item] = true
				visit(dependencies(item))
				order = append(order, item)
			}
		}
	}
	visit(items)
	return order
}

// referredService returns the service that a value such as "service:vpn" or "container:gluetun" names, and reports whether
// the value has such a form. The service is empty for a container outside the project.
func (t *translation) referredService(value string) (string, bool) {
	if name, ok := strings.CutPrefix(value, types.ServicePrefix); ok {
		return name, true
	}
	container, ok := strings.CutPrefix(value, types.ContainerPrefix)
	if !ok {
		return "", false
	}
	for _, name := range sortedKeys(t.all) {
		if container != "" && t.all[name].ContainerName == container {
			return name, true
		}
	}
	return "", true
}

// networkOwner follows network_mode to the service whose network a service uses.
func (t *translation) networkOwner(service string) string {
	owner := service
	for range len(t.services) {
		mode := t.services[owner].NetworkMode
		next, joins := t.referredService(mode)
		if !joins {
			return owner
		}
		if !t.runs(next) {
			// A network of its own would let the service's traffic bypass a VPN.
			t.about(owner).refuse("network_mode", mode+" is no running service of this project",
				"put both services into one project, or leave this one out with --skip")
			return owner
		}
		owner = next
	}
	t.about(service).refuse("network_mode", "the services join each other in a loop", "give one of them a network of its own")
	return service
}

// addDependencies records the pods for which a member must wait.
func (p *pod) addDependencies(s types.ServiceConfig) {
	r := p.about(s.Name)
	for _, name := range sortedKeys(s.DependsOn) {
		d := s.DependsOn[name]
		other := p.podOf[name]
		switch {
		case other == p:
		case other == nil && d.Required && !slices.Contains(p.opts.Skip, name):
			r.refuse("depends_on", "the service "+name+" is not enabled", "enable its profile with --profile")
		case other == nil || other.replicas() == 0:
		case slices.Contains(dependenciesFirst(other.after, func(p *pod) []*pod { return p.after }), p):
			r.warn("depends_on", "the service starts before "+name+", which waits for a service that shares its network", "")
		case d.Condition == types.ServiceConditionCompletedSuccessfully && len(other.members) > 1:
			r.refuse("depends_on", name+" shares its network with other services, which do not end with it", "give it a network of its own")
		default:
			p.after = append(p.after, other)
			p.dependsOn = append(p.dependsOn, Dependency{
				Service: name, Workload: other.name, Condition: d.Condition, Required: d.Required, Restart: d.Restart,
			})
		}
	}
}

// checkHealthConditions warns of each service that a member awaits as healthy, although it has no health check.
func (p *pod) checkHealthConditions() {
	for _, s := range p.members {
		for name, d := range s.DependsOn {
			other := p.podOf[name]
			if other == nil || d.Condition != types.ServiceConditionHealthy {
				continue
			}
			i := slices.IndexFunc(other.results, func(r Service) bool { return r.Name == name })
			if _, known := p.opts.Images[other.results[i].Images[0]]; known && other.results[i].UnhealthyAfter == 0 {
				p.about(s.Name).warn("depends_on", name+" has no health check, so it counts as healthy once it runs",
					"give it a `healthcheck`")
			}
		}
	}
}

// awaitedBy reports whether one of the services waits for a service with the condition. The condition "" stands for any.
func awaitedBy(services []types.ServiceConfig, service, condition string) bool {
	return slices.ContainsFunc(services, func(s types.ServiceConfig) bool {
		d, ok := s.DependsOn[service]
		return ok && (condition == "" || d.Condition == condition)
	})
}
