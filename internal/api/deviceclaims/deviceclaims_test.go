package deviceclaims

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"sigs.k8s.io/yaml"
)

func parse[T any](t *testing.T, text string) *T {
	t.Helper()
	obj := new(T)
	if err := yaml.UnmarshalStrict([]byte(text), obj); err != nil {
		t.Fatal(err)
	}
	return obj
}

func TestOfPod(t *testing.T) {
	pod := parse[corev1.Pod](t, `{spec: {resourceClaims: [{name: named, resourceClaimName: c}, {name: made, resourceClaimTemplateName: t},
		{name: awaited, resourceClaimTemplateName: t}, {name: needless, resourceClaimTemplateName: t}]},
		status: {resourceClaimStatuses: [{name: made, resourceClaimName: m}, {name: needless}, {name: named, resourceClaimName: forged}],
		extendedResourceClaimStatus: {resourceClaimName: e}}}`)
	want := []Use{{Name: "named", Claim: "c"}, {Name: "made", Claim: "m", Template: "t"}, {Name: "awaited", Template: "t"}, {Claim: "e"}}
	if diff := cmp.Diff(want, OfPod(pod)); diff != "" {
		t.Error(diff)
	}
}

func TestGeneratedNamesAreValidAndDistinct(t *testing.T) {
	for _, name := range []string{"web", strings.Repeat("p", 253), strings.Repeat("p", 56) + ".q"} {
		seen := map[string]bool{}
		for _, pod := range []metav1.ObjectMeta{{Name: name, UID: "1"}, {Name: name, UID: "2"}} {
			for _, use := range []Use{{Name: "gpu"}, {Name: "extended-resources"}, {}} {
				got := GeneratedMeta(&corev1.Pod{ObjectMeta: pod}, use).Name
				if problems := validation.IsDNS1123Subdomain(got); len(problems) > 0 || len(got) > 63 || seen[got] {
					t.Errorf("pod %s, use %q: the name %s is invalid, too long or taken: %v", name, use.Name, got, problems)
				}
				seen[got] = true
			}
		}
	}
}

func TestClassFor(t *testing.T) {
	class := func(name string, created int64) *resourcev1.DeviceClass {
		return &resourcev1.DeviceClass{
			ObjectMeta: metav1.ObjectMeta{Name: name, CreationTimestamp: metav1.Unix(created, 0)},
			Spec:       resourcev1.DeviceClassSpec{ExtendedResourceName: new("example.com/gpu")},
		}
	}
	all := []*resourcev1.DeviceClass{class("a", 1), class("c", 2), class("b", 2), class("d", 2)}
	for name, want := range map[corev1.ResourceName]*resourcev1.DeviceClass{"example.com/gpu": all[2], ImplicitName("a"): all[0],
		"cpu": nil} {
		if got := ClassFor(name, slices.Values(all)); got != want {
			t.Errorf("%s is served by %v, want %v", name, got, want)
		}
	}
}

func TestExtendedClaim(t *testing.T) {
	container := func(name string, gpus int, more string) string {
		return fmt.Sprintf("{name: %s, resources: {requests: {cpu: 1, example.com/gpu: %d}}, %s}", name, gpus, more)
	}
	const sidecar = "restartPolicy: Always"
	for _, tt := range []struct {
		name       string
		init, main []string
		// The numbers are the positions of containers.
		requests, mappings string
	}{
		{"two containers", nil, []string{container("a", 2, ""), container("none", 0, ""), container("b", 1, "")}, "0x2 2x1", "a:0 b:2"},
		{"init container borrows", []string{container("i", 1, "")}, []string{container("a", 1, ""), container("b", 1, "")},
			"1x1 2x1", "i:1 a:1 b:2"},
		{"not from a running sidecar", []string{container("s", 1, sidecar), container("i", 2, "")}, []string{container("a", 1, "")},
			"0x1 1x1 2x1", "s:0 i:2 i:1 a:2"},
		{"init containers share the rest", []string{container("i", 2, ""), container("j", 4, "")}, []string{container("a", 1, "")},
			"1x3 2x1", "i:2 i:1 j:2 j:1 a:2"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			pod := parse[corev1.Pod](t,
				fmt.Sprintf("spec: {initContainers: [%s], containers: [%s]}", strings.Join(tt.init, ","), strings.Join(tt.main, ",")))
			claim, status := ExtendedClaim(pod, map[corev1.ResourceName]string{"example.com/gpu": "gpu"})
			position := strings.NewReplacer("container-", "", "-request-1", "").Replace
			var requests, mappings []string
			for _, r := range claim.Spec.Devices.Requests {
				requests = append(requests, fmt.Sprint(position(r.Name), "x", r.Exactly.Count))
			}
			for _, m := range status.RequestMappings {
				mappings = append(mappings, m.ContainerName+":"+position(m.RequestName))
			}
			if strings.Join(requests, " ") != tt.requests || strings.Join(mappings, " ") != tt.mappings {
				t.Errorf("requests %v and mappings %v, want %s and %s", requests, mappings, tt.requests, tt.mappings)
			}
		})
	}
}

func TestWithRules(t *testing.T) {
	slice := parse[resourcev1.ResourceSlice](t, `spec: {driver: d, pool: {name: p}, devices: [{name: a}, {name: b}]}`)
	for selector, want := range map[string][2]int{
		"null": {0, 0}, "{}": {1, 1}, "{driver: d, pool: p, device: b}": {0, 1}, "{driver: other}": {0, 0}, "{pool: other}": {0, 0},
	} {
		rule := parse[resourcev1.DeviceTaintRule](t, "spec: {taint: {key: k}, deviceSelector: "+selector+"}")
		devices := WithRules(slice, []*resourcev1.DeviceTaintRule{rule}).Spec.Devices
		if got := [2]int{len(devices[0].Taints), len(devices[1].Taints)}; got != want {
			t.Errorf("the selector %s gives %v taints, want %v", selector, got, want)
		}
	}
}
