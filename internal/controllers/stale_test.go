package controllers_test

import (
	"context"
	"errors"
	"fmt"
	"sort"
	"strings"
	"testing"
	"time"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// smallWrites is a limit for writes that an annotation can reach.
const smallWrites = 128 << 10

// smallStore refuses writes above smallWrites.
type smallStore struct{ store.Store }

func (s smallStore) Commit(ctx context.Context, c store.Command) (uint64, error) {
	if _, err := c.Encode(store.Limits{CommandBytes: smallWrites}); err != nil {
		return 0, err
	}
	return s.Store.Commit(ctx, c)
}

func withSmallStore(t *testing.T, test func(*testing.T, *cluster)) {
	faketime.Test(t, func(t *testing.T) {
		c := stoppedCluster(t, func(s store.Store) store.Store { return smallStore{s} }, nil)
		c.lead()
		test(t, c)
	})
}

// pad makes an object of the namespace default as large as a smallStore allows.
func (c *cluster) pad(resource, name string) {
	c.t.Helper()
	fits := func(n int) bool {
		obj := must(get[api.Object](c, resource, "default", name)).DeepCopyObject().(api.Object)
		obj.SetResourceVersion("")
		obj.SetAnnotations(map[string]string{"padding": strings.Repeat("x", n)})
		_, err := c.admin.Update(c.t.Context(), obj)
		if err != nil && !errors.Is(err, apierr.ErrTooLarge) {
			c.t.Fatal(err)
		}
		return err == nil
	}
	excessive := sort.Search(smallWrites, func(n int) bool { return !fits(n) })
	if !fits(excessive - 1) {
		c.t.Fatalf("%s %s has no room for padding", resource, name)
	}
}

// TestNoEndpointOutlastsItsPod has a tenant who tries to keep an ended pod's address in a Service. A pod of another namespace gets the
// address later, and the ingress and the API's proxy would pass that pod's NetworkPolicies.
func TestNoEndpointOutlastsItsPod(t *testing.T) {
	edit := func(c *cluster, how func(*corev1.Service)) { change(c, "services", "default", "web", how) }
	for _, tt := range []struct {
		name    string
		freeze  func(*cluster)
		running int // the endpoints until the pod ends
	}{
		{"slices orphaned", func(c *cluster) {
			edit(c, func(s *corev1.Service) { s.Finalizers = []string{metav1.FinalizerOrphanDependents} })
			c.delete("services", "default", "web")
		}, 0},
		{"slices wait for a dependent", func(c *cluster) {
			for _, s := range list[*discoveryv1.EndpointSlice](c, "endpointslices.discovery.k8s.io", "default") {
				c.make(&corev1.ConfigMap{}, fmt.Sprintf(`{metadata: {name: %s, namespace: default, finalizers: [example.com/hold],
					ownerReferences: [{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, name: %[1]s, uid: %q,
					blockOwnerDeletion: true}]}}`, s.Name, s.UID))
			}
			edit(c, func(s *corev1.Service) { s.Finalizers = []string{metav1.FinalizerDeleteDependents} })
			c.delete("services", "default", "web")
		}, 0},
		{"labels too large for a slice", func(c *cluster) {
			edit(c, func(s *corev1.Service) {
				s.ManagedFields = []metav1.ManagedFieldsEntry{{}}
				s.Labels = map[string]string{}
				for i := range smallWrites / 340 {
					s.Labels[fmt.Sprintf("%062d/%062d", i, i)] = ""
				}
			})
		}, 0},
		{"a policy denies the labels on a slice", func(c *cluster) {
			c.make(&admissionv1.ValidatingAdmissionPolicy{}, `{metadata: {name: p}, spec: {matchConstraints: {resourceRules: [
				{apiGroups: [discovery.k8s.io], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [endpointslices]}]},
				validations: [{expression: "!('denied' in object.metadata.labels)"}]}}`)
			c.make(&admissionv1.ValidatingAdmissionPolicyBinding{}, `{metadata: {name: p},
				spec: {policyName: p, validationActions: [Deny]}}`)
			edit(c, func(s *corev1.Service) { s.Labels = map[string]string{"denied": ""} })
		}, 0},
		{"pod too large for its status", func(c *cluster) { c.pad("pods", "web") }, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			withSmallStore(t, func(t *testing.T, c *cluster) {
				endpoints := func() (n int) {
					pass(3 * time.Second)
					for _, s := range list[*discoveryv1.EndpointSlice](c, "endpointslices.discovery.k8s.io", "default") {
						if s.Labels[discoveryv1.LabelServiceName] == "web" {
							n += len(s.Endpoints)
						}
					}
					return n
				}
				node := c.register("n1")
				pass(time.Second)
				c.make(&corev1.Service{}, `{metadata: {name: web, namespace: default}, spec: {selector: {app: web}, ports: [{port: 80}]}}`)
				pod := c.make(&corev1.Pod{}, `{metadata: {name: web, namespace: default, labels: {app: web}},
					spec: {nodeName: n1, containers: [{name: c, image: web}]}}`).(*corev1.Pod)
				is(t, "error of the start", c.work(t.Context(), node, pod), nil)
				is(t, "endpoints at first", endpoints(), 1)
				tt.freeze(c)
				is(t, "endpoints while the pod runs", endpoints(), tt.running)
				pod = must(get[*corev1.Pod](c, "pods", "default", "web"))
				is(t, "error of the last report", node.ReportPod(t.Context(), "default", "web", string(pod.UID), ended(pod, 0)), nil)
				is(t, "endpoints after the pod's end", endpoints(), 0)
			})
		})
	}
}

// TestFullServiceRegainsNoPort has a tenant who gives a port up, but leaves no room for the status that records it.
func TestFullServiceRegainsNoPort(t *testing.T) {
	withSmallStore(t, func(t *testing.T, c *cluster) {
		create := func(name string) {
			c.make(&corev1.Service{}, `{metadata: {name: `+name+`, namespace: default}, spec: {type: LoadBalancer, ports: [{port: 80}]}}`)
			pass(2 * time.Second)
		}
		move := func(port int32) {
			change(c, "services", "default", "tenant", func(s *corev1.Service) { s.Spec.Ports[0].Port = port })
		}
		addresses := func() int {
			return len(must(get[*corev1.Service](c, "services", "default", "other")).Status.LoadBalancer.Ingress)
		}
		c.nodeWith("n1", "192.0.2.11", "v1")
		create("tenant")
		c.resign() // as if the port and the padding came in one write
		move(20000)
		c.pad("services", "tenant")
		c.lead()
		create("other")
		is(t, "addresses with the free port", addresses(), 1)
		move(80)
		pass(5 * time.Second)
		is(t, "addresses after the tenant has asked for the port", addresses(), 1)
	})
}

// TestInvalidStatusPreservesNoAddress has a pod whose init container runs again after a reboot, which validation forbids. The
// container can hang until the pod's former address has passed to another namespace.
func TestInvalidStatusPreservesNoAddress(t *testing.T) {
	withSmallStore(t, func(t *testing.T, c *cluster) {
		node := c.register("n1")
		pass(time.Second)
		stored := func() *corev1.Pod { return must(get[*corev1.Pod](c, "pods", "default", "web")) }
		report := func(s *corev1.PodStatus) error {
			return node.ReportPod(t.Context(), "default", "web", string(stored().UID), s)
		}
		c.make(&corev1.Pod{}, `{metadata: {name: web, namespace: default}, spec: {nodeName: n1, restartPolicy: OnFailure,
			initContainers: [{name: i, image: web}], containers: [{name: c, image: web}]}}`)
		is(t, "error of the start", c.work(t.Context(), node, stored()), nil)
		status := stored().Status.DeepCopy()
		status.InitContainerStatuses = []corev1.ContainerStatus{{Name: "i"}}
		status.InitContainerStatuses[0].State.Terminated = &corev1.ContainerStateTerminated{}
		is(t, "error of the report before the reboot", report(status), nil)
		is(t, "has an address before the reboot", stored().Status.PodIP != "", true)

		status.PodIP = ""
		status.PodIPs = nil
		status.InitContainerStatuses[0].State = corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{}}
		is(t, "the report after the reboot is invalid", errors.Is(report(status), apierr.ErrInvalid), true)
		is(t, "address after the reboot", stored().Status.PodIP, "")
		is(t, "error of the repeated report", report(status), nil)
	})
}

func TestPodWithoutRoomForItsStatusFreesNoQuota(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		node := c.register("n1")
		pass(time.Second)
		memory := func(amount string) corev1.ResourceRequirements {
			list := corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(amount)}
			return corev1.ResourceRequirements{Requests: list, Limits: list}
		}
		stored := func() *corev1.Pod { return must(get[*corev1.Pod](c, "pods", "default", "web")) }
		held := func() string {
			requests, limits := podspec.Held(stored())
			return fmt.Sprint(requests.Memory(), limits.Memory())
		}
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"}}
		p.Spec.NodeName = "n1"
		p.Spec.Containers = []corev1.Container{{Name: "c", Image: "web", Resources: memory("1Gi")}}
		p.Spec.Containers[0].Args = []string{strings.Repeat("x", 1520000)}
		must(c.admin.Create(t.Context(), p))

		p = stored().DeepCopy()
		p.Spec.Containers[0].Resources = memory("1Mi")
		resize := api.Target{Version: "v1", Resource: "pods", Namespace: "default", Name: "web", Subresource: "resize"}
		must(c.api.Update(t.Context(), api.User{Name: "admin", Groups: []string{"system:masters"}}, resize, p, api.WriteOptions{}))
		is(t, "memory before any report", held(), "1Gi 1Gi")

		for _, amount := range []string{"1Gi", "1Mi"} {
			has := memory(amount)
			status := &corev1.PodStatus{Phase: corev1.PodRunning, QOSClass: p.Status.QOSClass}
			status.ContainerStatuses = []corev1.ContainerStatus{{Name: "c", Resources: &has, AllocatedResources: has.Requests}}
			is(t, "error of the report", node.ReportPod(t.Context(), "default", "web", string(p.UID), status), nil)
			is(t, "reason", stored().Status.Reason, "PodTooLarge")
			is(t, "memory after a report", held(), amount+" "+amount)
		}
	})
}
