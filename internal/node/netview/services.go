package netview

import corev1 "k8s.io/api/core/v1"

// serviceSet has the services, and indexes the load balancers among them.
type serviceSet struct {
	byName map[Name]*corev1.Service
	// balancers has the services of type LoadBalancer.
	balancers map[Name]*corev1.Service
	// restricted has the services whose load balancers accept only some clients.
	restricted map[Name]*corev1.Service
}

func newServiceSet() serviceSet {
	return serviceSet{
		byName:     map[Name]*corev1.Service{},
		balancers:  map[Name]*corev1.Service{},
		restricted: map[Name]*corev1.Service{},
	}
}

// put adds or replaces a service and reports whether that affects the source ranges of load balancers.
func (c *serviceSet) put(s *corev1.Service) bool {
	n := Name{s.Namespace, s.Name}
	wasRestricted := c.delete(n)
	c.byName[n] = s
	if s.Spec.Type == corev1.ServiceTypeLoadBalancer && proxied(s) {
		c.balancers[n] = s
	}
	if len(sourceRanges(s)) > 0 {
		c.restricted[n] = s
	}
	return wasRestricted || c.restricted[n] != nil
}

// delete removes a service and reports the same as put.
func (c *serviceSet) delete(n Name) bool {
	wasRestricted := c.restricted[n] != nil
	delete(c.byName, n)
	delete(c.balancers, n)
	delete(c.restricted, n)
	return wasRestricted
}
