package controllers_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// endpoints formats an Endpoints object as "address … [address not ready
// …]:ports;…".
func (c *cluster) endpoints(namespace, name string) (string, error) {
	e, err := get[*corev1.Endpoints](c, "endpoints", namespace, name)
	if err != nil {
		return "", err
	}
	var out []string
	for _, s := range e.Subsets {
		var list, ports []string
		for _, a := range s.Addresses {
			list = append(list, a.IP)
		}
		for _, a := range s.NotReadyAddresses {
			list = append(list, "!"+a.IP)
		}
		for _, p := range s.Ports {
			ports = append(ports, fmt.Sprintf("%s/%d", p.Name, p.Port))
		}
		out = append(out, strings.Join(list, " ")+":"+strings.Join(ports, ","))
	}
	return strings.Join(out, ";"), nil
}

func (c *cluster) delete(resource, namespace, name string) {
	c.t.Helper()
	if err := c.admin.Delete(c.t.Context(), api.Key{Resource: resource, Namespace: namespace, Name: name},
		metav1.DeleteOptions{}); err != nil {
		c.t.Fatal(err)
	}
}

// TestEndpointsObjects checks that a Service with a selector has an Endpoints
// object that follows its pods and is deleted with the Service.
// default/kubernetes has an Endpoints object too.
func TestEndpointsObjects(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	c.node("n1")
	c.make(&corev1.Service{},
		`{metadata: {name: web, namespace: default, labels: {team: a}}, spec: {selector: {app: web}, ports: [{name: http, port: `+
			`80, targetPort: 8080}]}}`)
	want := func(name, text string) {
		t.Helper()
		testkit.Eventually(t, patience, func() error {
			got, err := c.endpoints("default", name)
			if err == nil && got != text {
				err = fmt.Errorf("endpoints of %s are %q, want %q", name, got, text)
			}
			return err
		})
	}
	want("kubernetes", "192.0.2.1:https/6443")
	want("web", "")
	c.make(&appsv1.Deployment{}, `{metadata: {name: web, namespace: default}, spec: {replicas: 2, selector: {matchLabels: {app: web}},
		template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: web}]}}}}`)
	ready := func(n int) {
		t.Helper()
		testkit.Eventually(t, patience, func() error {
			var ips []string
			for _, p := range list[*corev1.Pod](c, "pods", "default") {
				ips = append(ips, p.Status.PodIP)
			}
			slices.Sort(ips)
			got, err := c.endpoints("default", "web")
			if want := strings.Join(ips, " ") + ":http/8080"; err == nil && (got != want || len(ips) != n) {
				err = fmt.Errorf("endpoints are %q, want %q", got, want)
			}
			return err
		})
	}
	ready(2)
	e := must(get[*corev1.Endpoints](c, "endpoints", "default", "web"))
	if e.Labels["team"] != "a" || e.Labels["endpoints.kubernetes.io/managed-by"] != "endpoint-controller" ||
		e.Subsets[0].Addresses[0].TargetRef.Kind != "Pod" {
		t.Errorf("endpoints are %+v", e)
	}
	c.delete("endpoints", "default", "web")
	c.delete("endpoints", "default", "kubernetes")
	ready(2)
	want("kubernetes", "192.0.2.1:https/6443")
	c.delete("services", "default", "web")
	testkit.Eventually(t, patience, func() error {
		if text, err := c.endpoints("default", "web"); err == nil {
			return fmt.Errorf("endpoints %q are still there", text)
		}
		return nil
	})
}

// The next pod with the address may be of another namespace, and a tenant's Ingress would then lead there without its login.
func TestServiceKeepsNoFormerAddress(t *testing.T) {
	for _, tt := range []struct {
		name   string
		freeze func(*cluster)
	}{
		{"a finalizer holds the Service", func(c *cluster) { c.delete("services", "default", "web") }},
		{"its selector is removed", func(c *cluster) {
			change(c, "services", "default", "web", func(s *corev1.Service) { s.Spec.Selector = nil })
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				c := newCluster(t, nil)
				want := func(n int) {
					t.Helper()
					time.Sleep(time.Minute)
					got := 0
					for _, s := range list[*discoveryv1.EndpointSlice](c, "endpointslices.discovery.k8s.io", "default") {
						if s.Labels[discoveryv1.LabelServiceName] == "web" {
							got += len(s.Endpoints)
						}
					}
					if got != n {
						t.Fatalf("the Service has %d endpoints, want %d", got, n)
					}
				}
				c.node("n1")
				c.make(&corev1.Service{}, `{metadata: {name: web, namespace: default, finalizers: [example.com/hold]},
					spec: {selector: {app: web}, ports: [{port: 80}]}}`)
				c.make(&corev1.Pod{}, `{metadata: {name: web, namespace: default, labels: {app: web}},
					spec: {containers: [{name: c, image: web}]}}`)
				want(1)
				tt.freeze(c)
				c.delete("pods", "default", "web")
				want(0)
			})
		})
	}
}

// TestMirroredEndpoints checks that manually written Endpoints of a Service
// without a selector are copied to EndpointSlices, because nodes read only
// slices.
func TestMirroredEndpoints(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	want := func(text string) {
		t.Helper()
		testkit.Eventually(t, patience, func() error {
			var out []string
			for _, s := range list[*discoveryv1.EndpointSlice](c, "endpointslices.discovery.k8s.io", "default") {
				if s.Labels[discoveryv1.LabelServiceName] != "db" ||
					s.Labels[discoveryv1.LabelManagedBy] != "endpointslicemirroring-controller.k8s.io" {
					continue
				}
				sliceText := string(s.AddressType)
				for _, e := range s.Endpoints {
					sliceText += fmt.Sprintf(" %s=%v", e.Addresses[0], *e.Conditions.Ready)
				}
				out = append(out, sliceText+fmt.Sprintf(":%d", *s.Ports[0].Port))
			}
			slices.Sort(out)
			if got := strings.Join(out, ";"); got != text {
				return fmt.Errorf("slices are %q, want %q", got, text)
			}
			return nil
		})
	}
	c.make(&corev1.Endpoints{},
		`{metadata: {name: db, namespace: default}, subsets: [{addresses: [{ip: 198.51.100.7}], ports: [{port: 5432}]}]}`)
	c.make(&corev1.Service{}, `{metadata: {name: db, namespace: default}, spec: {ports: [{port: 5432}]}}`)
	want("IPv4 198.51.100.7=true:5432")
	change(c, "endpoints", "default", "db", func(e *corev1.Endpoints) {
		e.Subsets[0].Addresses = append(e.Subsets[0].Addresses, corev1.EndpointAddress{IP: "2001:db8::7"})
		e.Subsets[0].NotReadyAddresses = []corev1.EndpointAddress{{IP: "198.51.100.8"}}
	})
	want("IPv4 198.51.100.7=true 198.51.100.8=false:5432;IPv6 2001:db8::7=true:5432")
	change(c, "endpoints", "default", "db", func(e *corev1.Endpoints) { e.Labels = map[string]string{discoveryv1.LabelSkipMirror: "true"} })
	want("")
	change(c, "endpoints", "default", "db", func(e *corev1.Endpoints) { e.Labels = nil })
	want("IPv4 198.51.100.7=true 198.51.100.8=false:5432;IPv6 2001:db8::7=true:5432")
	c.delete("services", "default", "db")
	want("")
	testkit.Eventually(t, patience, func() error {
		if text, err := c.endpoints("default", "db"); err == nil {
			return fmt.Errorf("endpoints %q are still there", text)
		}
		return nil
	})
}

// TestAPIServiceComesBack checks that objects that every cluster has are
// recreated after they were deleted.
func TestAPIServiceComesBack(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	for _, k := range []api.Key{
		{Resource: "apiservices.apiregistration.k8s.io", Name: "v1.apps"},
		{Resource: "priorityclasses.scheduling.k8s.io", Name: "system-node-critical"},
		{Resource: "servicecidrs.networking.k8s.io", Name: "kubernetes"}, {Resource: "namespaces", Name: "kube-node-lease"},
		{Resource: "services", Namespace: "default", Name: "kubernetes"},
		{Resource: "services", Namespace: "kube-system", Name: "kube-dns"},
	} {
		old := must(store.Get[api.Object](c.store.Mem().Snapshot(), k))
		c.delete(k.Resource, k.Namespace, k.Name)
		testkit.Eventually(t, patience, func() error {
			obj, err := store.Get[api.Object](c.store.Mem().Snapshot(), k)
			if err == nil && obj.GetUID() == old.GetUID() {
				err = fmt.Errorf("%s is still the old one", k)
			}
			return err
		})
	}
}

// An empty slice replaces the last slice, so the last change is the deletion of a slice.
func TestEndpointsObjectLosesItsLastPod(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newCluster(t, nil)
		c.node("n1")
		c.make(&corev1.Service{}, `{metadata: {name: web, namespace: default},
			spec: {selector: {app: web}, publishNotReadyAddresses: true, ports: [{port: 80}]}}`)
		for round := range 10 { // the controller of Endpoints objects may or may not see both slices
			c.make(&corev1.Pod{}, `{metadata: {name: web, namespace: default, labels: {app: web}},
				spec: {containers: [{name: c, image: web}]}}`)
			time.Sleep(time.Minute)
			if got := must(c.endpoints("default", "web")); got == "" {
				t.Fatalf("round %d: the pod is missing", round)
			}
			c.delete("pods", "default", "web")
			time.Sleep(time.Minute)
			if got := must(c.endpoints("default", "web")); got != "" {
				t.Fatalf("round %d: the endpoints are still %q", round, got)
			}
		}
	})
}
