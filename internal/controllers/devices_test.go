package controllers_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

const (
	oneGPU       = `{devices: {requests: [{name: r, exactly: {deviceClassName: gpu}}]}}`
	fromTemplate = `resourceClaims: [{name: gpu, resourceClaimTemplateName: gpu}]`
	sharedClaim  = `resourceClaims: [{name: gpu, resourceClaimName: shared}]`
)

// gpuCluster adds the nodes n1 and n2, the class gpu, and the template gpu for one of its devices.
func gpuCluster(c *cluster) {
	c.node("n1")
	c.node("n2")
	c.make(&resourcev1.DeviceClass{}, `{metadata: {name: gpu}, spec: {extendedResourceName: example.com/gpu}}`)
	c.make(&resourcev1.ResourceClaimTemplate{}, `{metadata: {name: gpu, namespace: default}, spec: {spec: `+oneGPU+`}}`)
}

func publish(c *cluster, node, devices string) {
	c.make(&resourcev1.ResourceSlice{}, fmt.Sprintf(`{metadata: {name: %[1]s}, spec: {driver: gpu.example.com, nodeName: %[1]s,
		pool: {name: %[1]s, resourceSliceCount: 1}, devices: [%[2]s]}}`, node, devices))
}

func makeClaim(c *cluster, name, spec string) {
	c.make(&resourcev1.ResourceClaim{}, fmt.Sprintf(`{metadata: {name: %s, namespace: default}, spec: %s}`, name, spec))
}

func devicePod(c *cluster, name, spec string) {
	c.make(&corev1.Pod{},
		fmt.Sprintf(`{metadata: {name: %s, namespace: default}, spec: {containers: [{name: c, image: i}], %s}}`, name, spec))
}

func extendedPod(c *cluster, name string, gpus int) {
	c.make(&corev1.Pod{}, fmt.Sprintf(`{metadata: {name: %s, namespace: default},
		spec: {containers: [{name: c, image: i, resources: {limits: {example.com/gpu: %d}}}]}}`, name, gpus))
}

func removeObject(c *cluster, resource, namespace, name string) {
	c.t.Helper()
	if err := c.admin.Delete(c.t.Context(), api.Key{Resource: resource, Namespace: namespace, Name: name},
		metav1.DeleteOptions{}); err != nil {
		c.t.Fatal(err)
	}
}

// podIs lets a minute pass. Then the pod must be on the node want, have want in the scheduler's message, or be "gone".
func podIs(c *cluster, name, want string) {
	c.t.Helper()
	pass(time.Minute)
	got := "gone"
	if pod, err := get[*corev1.Pod](c, "pods", "default", name); err == nil {
		got = "on " + pod.Spec.NodeName
		if condition := podstate.Condition(pod, corev1.PodScheduled); condition != nil && pod.Spec.NodeName == "" {
			got = condition.Message
		}
	}
	if !strings.Contains(got, want) {
		c.t.Errorf("pod %s: %s, want %q", name, got, want)
	}
}

func resourceClaim(c *cluster, name string) *resourcev1.ResourceClaim {
	return must(get[*resourcev1.ResourceClaim](c, deviceclaims.Claims, "default", name))
}

func TestClaimFromATemplate(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		gpuCluster(c)
		devicePod(c, "first", fromTemplate)
		podIs(c, "first", "2 cannot allocate all claims")
		publish(c, "n2", "{name: a}")
		podIs(c, "first", "on n2")
		devicePod(c, "second", fromTemplate)
		podIs(c, "second", "2 cannot allocate all claims")

		first := must(get[*corev1.Pod](c, "pods", "default", "first"))
		must(c.admin.UpdateStatus(t.Context(), &corev1.Pod{ObjectMeta: first.ObjectMeta, Status: *ended(first, 0)}))
		podIs(c, "second", "on n2")
		if left := list[*resourcev1.ResourceClaim](c, deviceclaims.Claims, ""); len(left) != 1 ||
			!strings.HasPrefix(left[0].Name, "second-gpu-") {
			t.Errorf("after the first pod has ended, the claims are %v", left)
		}
		removeObject(c, "pods", "default", "second")
		pass(time.Minute)
		if left := list[*resourcev1.ResourceClaim](c, deviceclaims.Claims, ""); len(left) > 0 {
			t.Errorf("without pods, the claims are %v", left)
		}
	})
}

func TestPodWaitsForItsTemplateClassAndClaim(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		c.node("n1")
		publish(c, "n1", "{name: a}, {name: b}")
		devicePod(c, "generated", fromTemplate)
		devicePod(c, "named", sharedClaim)
		podIs(c, "named", `could not find ResourceClaim "default/shared"`)
		makeClaim(c, "shared", oneGPU)
		c.make(&resourcev1.ResourceClaimTemplate{}, `{metadata: {name: gpu, namespace: default}, spec: {spec: `+oneGPU+`}}`)
		podIs(c, "generated", "device class gpu does not exist")
		c.make(&resourcev1.DeviceClass{}, `{metadata: {name: gpu}, spec: {selectors: [{cel: {expression: 'device.attributes["x"].y'}}]}}`)
		podIs(c, "generated", "CEL runtime error")
		change(c, deviceclaims.Classes, "", "gpu", func(class *resourcev1.DeviceClass) { class.Spec.Selectors = nil })
		podIs(c, "generated", "on n1")
		podIs(c, "named", "on n1")
	})
}

func TestSharedResourceClaim(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		gpuCluster(c)
		publish(c, "n1", "{name: a}")
		makeClaim(c, "shared", oneGPU)
		for i := range 10 {
			devicePod(c, fmt.Sprint("p", i), sharedClaim)
		}
		devicePod(c, "here", sharedClaim+", nodeName: n1")
		devicePod(c, "thief", sharedClaim+", nodeName: n2") // n2 may have a device with the same name
		devicePod(c, "elsewhere", sharedClaim+", nodeSelector: {kubernetes.io/hostname: n2}")
		podIs(c, "elsewhere", "1 resourceclaim not available on the node")
		pass(5 * time.Minute)
		if users := resourceClaim(c, "shared").Status.ReservedFor; len(users) != 11 {
			t.Errorf("the claim is reserved for %v, want p0 to p9 and here", users)
		}
		for _, user := range resourceClaim(c, "shared").Status.ReservedFor {
			removeObject(c, "pods", "default", user.Name)
		}
		pass(time.Minute)
		if claim := resourceClaim(c, "shared"); claim.Status.Allocation != nil || len(claim.Finalizers) > 0 {
			t.Errorf("the unused claim has %v and the finalizers %v", claim.Status, claim.Finalizers)
		}
	})
}

func TestDeletedClaimKeepsItsDeviceWhileItsPodRuns(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		gpuCluster(c)
		publish(c, "n1", "{name: a}")
		makeClaim(c, "shared", oneGPU)
		devicePod(c, "user", sharedClaim)
		podIs(c, "user", "on n1")
		removeObject(c, deviceclaims.Claims, "default", "shared")
		devicePod(c, "next", fromTemplate)
		podIs(c, "next", "cannot allocate")
		removeObject(c, "pods", "default", "user")
		podIs(c, "next", "on n1")
	})
}

func TestPreferredAlternativeChoosesTheNode(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		gpuCluster(c)
		publish(c, "n1", "{name: a}")
		publish(c, "n2", "{name: a}, {name: b}")
		c.make(&corev1.Pod{}, `{metadata: {name: load, namespace: default},
			spec: {nodeName: n2, containers: [{name: c, image: i, resources: {requests: {cpu: 4}}}]}}`)
		makeClaim(c, "shared", `{devices: {requests: [{name: r,
			firstAvailable: [{name: two, deviceClassName: gpu, count: 2}, {name: single, deviceClassName: gpu}]}]}}`)
		devicePod(c, "p", sharedClaim)
		podIs(c, "p", "on n2")
	})
}

func TestSharesOfADevice(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		gpuCluster(c)
		publish(c, "n1", "{name: a, allowMultipleAllocations: true, capacity: {memory: {value: 8Gi}}}")
		for _, tt := range [][2]string{{"a", "on n1"}, {"b", "on n1"}, {"c", "cannot allocate"}} {
			makeClaim(c, tt[0], `{devices: {requests: [{name: r, exactly: {deviceClassName: gpu, capacity: {requests: {memory: 3Gi}}}}]}}`)
			devicePod(c, tt[0], "resourceClaims: [{name: gpu, resourceClaimName: "+tt[0]+"}]")
			podIs(c, tt[0], tt[1])
		}
	})
}

func TestBindingConditions(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		gpuCluster(c)
		publish(c, "n1", "{name: a, bindingConditions: [Attached], bindingFailureConditions: [Broken]}")
		makeClaim(c, "shared", oneGPU)
		report := func(condition string) {
			claim := resourceClaim(c, "shared").DeepCopy()
			claim.Status.Devices = []resourcev1.AllocatedDeviceStatus{{Driver: "gpu.example.com", Pool: "n1", Device: "a",
				Conditions: []metav1.Condition{{Type: condition, Status: "True", Reason: "Test", LastTransitionTime: metav1.Now()}}}}
			must(c.admin.UpdateStatus(t.Context(), claim))
		}
		allocatedAt := func() time.Time { return resourceClaim(c, "shared").Status.Allocation.AllocationTimestamp.Time }
		devicePod(c, "p", sharedClaim)
		pass(time.Minute)
		first := allocatedAt()
		report("Broken")
		podIs(c, "p", "claim shared binding failed")
		second := allocatedAt()
		pass(10 * time.Minute)
		podIs(c, "p", "device binding timeout")
		if !second.After(first) || !allocatedAt().After(second) {
			t.Errorf("allocated at %v, %v and %v: each failure must lead to a new allocation", first, second, allocatedAt())
		}
		report("Attached")
		podIs(c, "p", "on n1")
	})
}

// The scheduler's own write of the condition PodScheduled is such a change, if the next attempt begins before the watch shows it.
func TestBindingTimeoutOfAPodThatHasChanged(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		gpuCluster(c)
		publish(c, "n1", "{name: a, bindingConditions: [Attached], bindingFailureConditions: [Broken]}")
		makeClaim(c, "shared", oneGPU)
		devicePod(c, "p", sharedClaim)
		pass(time.Minute)
		pod := must(get[*corev1.Pod](c, "pods", "default", "p")).DeepCopy()
		pod.Annotations = map[string]string{"changed": "yes"}
		must(c.admin.Update(t.Context(), pod))

		pass(10 * time.Minute)

		podIs(c, "p", "device binding timeout")
	})
}

// A scheduler may end between the allocation and the binding, and the node may be unusable for the next scheduler.
func TestAllocationOnAnUnusableNodeIsUndone(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		gpuCluster(c)
		publish(c, "n1", "{name: a, bindingConditions: [Attached], bindingFailureConditions: [Broken]}")
		devicePod(c, "p", fromTemplate)
		pass(time.Minute)
		c.resign()
		change(c, "nodes", "", "n1", func(n *corev1.Node) { n.Spec.Unschedulable = true })
		publish(c, "n2", "{name: a}")
		c.lead()
		podIs(c, "p", "on n2")
	})
}

func TestExtendedResourceByDeviceClass(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		gpuCluster(c)
		c.make(&corev1.ResourceQuota{}, `{metadata: {name: q, namespace: default}, spec: {hard: {requests.example.com/gpu: 4}}}`)
		used := func(want int64) {
			t.Helper()
			if got := must(get[*corev1.ResourceQuota](c, "resourcequotas", "default",
				"q")).Status.Used["requests.example.com/gpu"]; got.Value() != want {
				t.Errorf("the quota has counted %s devices, want %d", &got, want)
			}
		}
		publish(c, "n1", "{name: a}, {name: b}, {name: c}")
		extendedPod(c, "two", 2)
		podIs(c, "two", "on n1")
		used(2)
		devicePod(c, "claimed", fromTemplate)
		podIs(c, "claimed", "on n1")
		used(3)
		extendedPod(c, "late", 1)
		podIs(c, "late", "2 cannot allocate all claims")

		n2 := must(get[*corev1.Node](c, "nodes", "", "n2")).DeepCopy() // a device plug-in starts
		n2.Status.Capacity["example.com/gpu"] = qty("1")
		n2.Status.Allocatable["example.com/gpu"] = qty("1")
		must(c.admin.UpdateStatus(t.Context(), n2))
		podIs(c, "late", "on n2")
		if status := must(get[*corev1.Pod](c, "pods", "default", "late")).Status.ExtendedResourceClaimStatus; status != nil {
			t.Errorf("a pod with a device of a plug-in has the claim %v", status)
		}

		removeObject(c, deviceclaims.Classes, "", "gpu") // the quota must get back what it was charged
		for _, name := range []string{"two", "claimed", "late"} {
			removeObject(c, "pods", "default", name)
		}
		pass(time.Minute)
		used(0)
	})
}

func TestDeviceTaints(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		gpuCluster(c)
		publish(c, "n1", "{name: a}, {name: b}, {name: c}")
		for name, tolerations := range map[string]string{
			"plain": "", "patient": "{operator: Exists, effect: NoExecute, tolerationSeconds: 600}", "forever": "{operator: Exists}",
		} {
			makeClaim(c, name, `{devices: {requests: [{name: r, exactly: {deviceClassName: gpu, tolerations: [`+tolerations+`]}}]}}`)
			devicePod(c, name, "resourceClaims: [{name: gpu, resourceClaimName: "+name+"}]")
		}
		c.make(&resourcev1.DeviceTaintRule{}, `{metadata: {name: rule}, spec: {deviceSelector: {pool: n1}, taint: {key: k, effect: None}}}`)
		ruleSays := func(want string) {
			t.Helper()
			conditions := must(get[*resourcev1.DeviceTaintRule](c, deviceclaims.TaintRules, "", "rule")).Status.Conditions
			if len(conditions) != 1 || !strings.Contains(conditions[0].Message, want) {
				t.Errorf("the rule has %v, want %q", conditions, want)
			}
		}
		podIs(c, "plain", "on n1")
		ruleSays("2 pod(s) in 1 namespace(s) would be evicted")
		change(c, deviceclaims.TaintRules, "", "rule", func(r *resourcev1.DeviceTaintRule) { r.Spec.Taint.Effect = "NoExecute" })
		devicePod(c, "new", fromTemplate)
		podIs(c, "plain", "gone")
		podIs(c, "new", "cannot allocate")
		podIs(c, "patient", "on n1")
		ruleSays("1 pod(s) in 1 namespace(s) need to be evicted")
		pass(7 * time.Minute)
		podIs(c, "patient", "gone")
		podIs(c, "forever", "on n1")
		ruleSays("No pod")

		removeObject(c, deviceclaims.TaintRules, "", "rule")
		devicePod(c, "patient", "resourceClaims: [{name: gpu, resourceClaimName: patient}]")
		podIs(c, "new", "on n1")
		change(c, deviceclaims.Slices, "", "n1", func(s *resourcev1.ResourceSlice) {
			for i := range s.Spec.Devices {
				s.Spec.Devices[i].Taints = []resourcev1.DeviceTaint{{Key: "hot", Effect: "NoExecute"}}
			}
		})
		podIs(c, "new", "gone")
		podIs(c, "patient", "on n1") // its toleration counts from the update, not from the creation of the slice
	})
}

// A slice of one node that names the pool of another node evicts nothing.
func TestTaintOfAnotherNode(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		gpuCluster(c)
		publish(c, "n1", "{name: a}")
		devicePod(c, "user", fromTemplate)
		podIs(c, "user", "on n1")
		c.make(&resourcev1.ResourceSlice{}, `{metadata: {name: forged}, spec: {driver: gpu.example.com, nodeName: n2,
			pool: {name: n1, resourceSliceCount: 1}, devices: [{name: a, taints: [{key: hot, effect: NoExecute}]}]}}`)
		podIs(c, "user", "on n1")
	})
}

// failingStore fails commits at random, before or after they have taken effect, and checks the devices after each commit.
type failingStore struct {
	*store.Local
	t *testing.T

	mu      sync.Mutex
	rand    *rand.Rand
	percent int
}

func (s *failingStore) setPercent(percent int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.percent = percent
}

func (s *failingStore) Commit(ctx context.Context, command store.Command) (uint64, error) {
	s.mu.Lock()
	fails := s.rand.IntN(100) < s.percent
	lost := fails && s.rand.IntN(2) == 0
	delay := time.Duration(s.rand.IntN(200)) * time.Millisecond
	s.mu.Unlock()
	time.Sleep(delay) // the scheduler makes further decisions meanwhile
	if lost || ctx.Err() != nil {
		return 0, apierr.Unavailable("injected")
	}
	revision, err := s.Local.Commit(ctx, command)
	if violation := deviceViolation(s.Mem().Snapshot()); violation != nil {
		s.t.Error(violation)
	}
	if fails {
		return 0, apierr.Unavailable("injected")
	}
	return revision, err
}

// deviceViolation returns an error if two claims have the same device, or a pod is on a node without its devices.
func deviceViolation(s *store.Snapshot) error {
	owners := map[deviceclaims.Device]string{}
	for _, claim := range must(store.List[*resourcev1.ResourceClaim](s, deviceclaims.Claims, "")) {
		if claim.Status.Allocation == nil {
			continue
		}
		for _, r := range claim.Status.Allocation.Devices.Results {
			if other := owners[deviceclaims.DeviceOf(&r)]; other != "" {
				return fmt.Errorf("the claims %s and %s have the device %s", other, claim.Name, deviceclaims.DeviceOf(&r))
			}
			owners[deviceclaims.DeviceOf(&r)] = claim.Name
		}
	}
	for _, pod := range must(store.List[*corev1.Pod](s, "pods", "")) {
		if pod.Spec.NodeName == "" || podstate.Done(pod) {
			continue
		}
		uses := deviceclaims.OfPod(pod)
		if len(uses) != 1 {
			return fmt.Errorf("pod %s is bound with the claims %v", pod.Name, uses)
		}
		claim, err := store.Get[*resourcev1.ResourceClaim](s, deviceclaims.Key(pod.Namespace, uses[0].Claim))
		if err != nil || !deviceclaims.Reserved(claim, pod.UID) || deviceclaims.NodeName(claim.Status.Allocation) != pod.Spec.NodeName {
			return errors.Join(fmt.Errorf("pod %s is on %s with the claim %v", pod.Name, pod.Spec.NodeName, claim), err)
		}
	}
	return nil
}

// TestNoDeviceIsGivenTwice lets three workloads compete for devices while writes fail, pods are deleted and the leader changes.
func TestNoDeviceIsGivenTwice(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		failing := &failingStore{t: t, rand: rand.New(rand.NewPCG(1, 1))}
		c := newCluster(t, func(cfg *controllers.Config) {
			failing.Local = cfg.Source.(*store.Local)
			cfg.API = apiserver.New(apiserver.Config{Store: failing, Codec: cfg.API.Codec(), Alloc: testcluster.Alloc(),
				Roles: controllers.Roles()})
		})
		pass(time.Minute)
		gpuCluster(c)
		publish(c, "n1", "{name: a}, {name: b}")
		publish(c, "n2", "{name: a}, {name: b}, {name: c}")
		makeClaim(c, "shared", oneGPU)
		failing.setPercent(15)
		for name, spec := range map[string]string{
			"own":      "containers: [{name: c, image: i}], " + fromTemplate,
			"shared":   "containers: [{name: c, image: i}], " + sharedClaim,
			"extended": "containers: [{name: c, image: i, resources: {limits: {example.com/gpu: 1}}}]",
		} {
			c.make(&appsv1.ReplicaSet{}, fmt.Sprintf(`{metadata: {name: %[1]s, namespace: default}, spec: {replicas: 3,
				selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s}}, spec: {%[2]s}}}}`, name, spec))
		}
		steps := rand.New(rand.NewPCG(2, 2))
		for range 200 {
			pass(time.Duration(steps.IntN(1500)) * time.Millisecond)
			if pods := list[*corev1.Pod](c, "pods", "default"); len(pods) > 0 {
				key := api.Key{Resource: "pods", Namespace: "default", Name: pods[steps.IntN(len(pods))].Name}
				if err := c.admin.Delete(t.Context(), key, metav1.DeleteOptions{}); apierr.IgnoreNotFound(err) != nil {
					t.Fatal(err)
				}
			}
			if steps.IntN(25) == 0 {
				c.resign()
				c.lead()
			}
		}
		failing.setPercent(0)
		pass(4 * time.Minute) // less than the scheduler's periodic retry
		claims := list[*resourcev1.ResourceClaim](c, deviceclaims.Claims, "")
		inUse := slices.DeleteFunc(claims, func(claim *resourcev1.ResourceClaim) bool {
			running := func(r resourcev1.ResourceClaimConsumerReference) bool {
				pod, err := get[*corev1.Pod](c, "pods", "default", r.Name)
				return err == nil && pod.Status.Phase == corev1.PodRunning
			}
			return !slices.ContainsFunc(claim.Status.ReservedFor, running)
		})
		if len(inUse) != 5 {
			t.Errorf("running pods use %d of the 5 devices", len(inUse))
		}
	})
}
