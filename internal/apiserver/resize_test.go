package apiserver_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

func TestPodDefaultsFollowLimitRanges(t *testing.T) {
	c := local(t)
	c.must(c.create("limitranges", "demo", `{metadata: {name: l}, spec: {limits: [{type: Container, default: {memory: 8Mi}}]}}`))
	plain := c.must(c.create("pods", "demo", `{metadata: {name: a}, spec: {containers: [{name: c, image: i}]}}`)).(*corev1.Pod)
	if plain.Status.QOSClass != corev1.PodQOSBurstable {
		t.Errorf("a pod with a default limit is %s", plain.Status.QOSClass)
	}
	podLevel := c.must(c.create("pods", "demo",
		`{metadata: {name: b}, spec: {resources: {limits: {memory: 1Gi}}, containers: [{name: c, image: i}]}}`)).(*corev1.Pod)
	if got := podLevel.Spec.Resources.Requests.Memory().String(); got != "8Mi" {
		t.Errorf("the pod requests %s", got)
	}
}

func TestResizeNeedsItsNode(t *testing.T) {
	c := local(t)
	n1 := c.api.As(node("n1"))
	if _, err := n1.RegisterNode(t.Context(), wanted("n1", nil)); err != nil {
		t.Fatal(err)
	}
	cpu := func(n string) corev1.ResourceList {
		return corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(n)}
	}
	report := func(features []string) {
		r := named("n1")
		r.Status = corev1.NodeStatus{Capacity: cpu("4"), DeclaredFeatures: features}
		if err := n1.ReportNode(t.Context(), r); err != nil {
			t.Fatal(err)
		}
	}
	pod := c.must(c.create("pods", "demo", `{metadata: {name: a}, spec: {nodeName: n1, resources: {requests: {cpu: 3}},
	  initContainers: [{name: i, image: i, resources: {requests: {cpu: 1}}}], containers: [{name: c, image: i}]}}`)).(*corev1.Pod)
	resize := func(podLevel, init corev1.ResourceList, want string) {
		t.Helper()
		p := pod.DeepCopy()
		p.ResourceVersion, p.Spec.Resources.Requests, p.Spec.InitContainers[0].Resources.Requests = "", podLevel, init
		got := "accepted"
		if _, err := c.update("pods", p, "resize"); err != nil {
			got = fmt.Sprint(err, apierr.StatusOf(err).Details)
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s, want %s", got, want)
		}
	}
	report(nil)
	resize(cpu("4"), cpu("1"), "lacks the feature InPlacePodLevelResourcesVerticalScaling")
	resize(cpu("3"), cpu("2"), "lacks the feature InPlacePodVerticalScalingInitContainers")
	report(podspec.DeclaredFeatures())
	resize(cpu("4"), cpu("2"), "accepted")
	resize(cpu("5"), cpu("2"), "NodeCapacity")
	resize(nil, cpu("2"), "spec.resources.requests: Forbidden: resource requests cannot be removed")
}
