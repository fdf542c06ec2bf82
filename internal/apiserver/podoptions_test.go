package apiserver_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

const deviceOption = `{"c": {"devices": [{"hostPath": "/dev/sda"}]}}`

// withOptions returns a pod, or a template, that meets the level restricted but for its options.
func withOptions(name, options string) string {
	return fmt.Sprintf(`{metadata: {name: %s, annotations: {%s: '%s'}}, spec: {containers: [{name: c, image: i, securityContext:
		{runAsNonRoot: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}}]}}`,
		name, podspec.ContainerOptions, options)
}

func TestPodSecurityOfContainerOptions(t *testing.T) {
	c := local(t)
	for _, level := range []string{"privileged", "baseline", "restricted"} {
		c.must(c.create("namespaces", "", `{metadata: {name: `+level+`, labels: {pod-security.kubernetes.io/enforce: `+level+`}}}`))
		for _, tt := range []struct{ name, options, violation string }{
			{"harmless", `{"c": {"stopSignal": "INT", "ulimits": {"nofile": {"soft": 65535, "hard": 65535}}}}`, ""},
			{"device", deviceOption, `host devices (container "c" must not have devices`},
			{"gpu", `{"c": {"cdiDevices": ["nvidia.com/gpu=all"]}}`, `host devices (container "c" must not have devices`},
			{"raised", `{"c": {"ulimits": {"memlock": {"soft": 0, "hard": -1}}}}`, `must not set memlock above 65536`},
		} {
			if level == "privileged" {
				tt.violation = ""
			}
			check := func(what, said string) {
				if (said == "") != (tt.violation == "") || !strings.Contains(said, tt.violation) {
					t.Errorf("%s %s at the level %s: got %q, want %q", what, tt.name, level, said, tt.violation)
				}
			}
			refusal := ""
			if _, err := c.create("pods", level, withOptions(tt.name, tt.options)); err != nil {
				refusal = err.Error()
			}
			check("pod", refusal)
			v, err := c.create("podtemplates", level, `{metadata: {name: `+tt.name+`}, template: `+withOptions("t", tt.options)+`}`)
			c.must(v, err)
			check("template", strings.Join(v.Warnings, "\n"))
		}
	}
	ns := c.must(c.create("namespaces", "", `{metadata: {name: later}}`)).DeepCopyObject().(*corev1.Namespace)
	c.must(c.create("pods", "later", withOptions("p", deviceOption)))
	ns.Labels["pod-security.kubernetes.io/enforce"] = "baseline"
	if v, err := c.update("namespaces", ns, ""); err != nil || !strings.Contains(strings.Join(v.Warnings, "\n"), "p: host devices") {
		t.Errorf("a stricter level: warnings %q, %v; want one about the pod", v.Warnings, err)
	}
}

// Pod Security checks none of these writes, and a container that restarts would get the device.
func TestContainerOptionsCannotChange(t *testing.T) {
	c := local(t)
	annotations := map[string]string{podspec.ContainerOptions: deviceOption}
	for name, text := range map[string]string{
		"added":   `{metadata: {name: added}, spec: {containers: [{name: c, image: i}]}}`,
		"changed": withOptions("changed", `{}`),
	} {
		pod := c.must(c.create("pods", "demo", text)).DeepCopyObject().(*corev1.Pod)
		pod.Annotations = annotations
		for _, sub := range []string{"", "status"} {
			_, err := c.update("pods", pod.DeepCopy(), sub)
			refusesField(t, err, "metadata.annotations["+podspec.ContainerOptions+"]")
		}
		for _, sub := range []string{"resize", "ephemeralcontainers"} {
			if got := c.must(c.update("pods", pod.DeepCopy(), sub)); got.GetAnnotations()[podspec.ContainerOptions] == deviceOption {
				t.Errorf("%s by a write of %s", name, sub)
			}
		}
		binding := &corev1.Binding{
			ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: annotations},
			Target:     corev1.ObjectReference{Name: "n1"},
		}
		_, err := c.api.Create(t.Context(), admin, c.at("pods", "demo", name, "binding"), binding, api.WriteOptions{})
		wants(t, err, apierr.ErrInvalid, "")
	}
}

func TestHostDevicesKeepTheHostsUsers(t *testing.T) {
	c := local(t)
	c.must(c.create("configmaps", "kube-system", `{metadata: {name: wherry}, data: {default-user-namespaces: "true"}}`))
	for name, options := range map[string]string{"device": deviceOption, "signal": `{"c": {"stopSignal": "INT"}}`} {
		pod := c.must(c.create("pods", "demo", withOptions(name, options))).(*corev1.Pod)
		if confined := pod.Spec.HostUsers != nil; confined != (name == "signal") {
			t.Errorf("%s: the pod has a user namespace: %v", name, confined)
		}
	}
}
