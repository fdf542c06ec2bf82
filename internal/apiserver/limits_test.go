package apiserver_test

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// TestLimitRange checks the defaults that containers get, and what a LimitRange refuses.
func TestLimitRange(t *testing.T) {
	c := local(t)
	c.must(c.create("limitranges", "demo", `{metadata: {name: sane}, spec: {limits: [
		{type: Container, default: {cpu: 500m}, defaultRequest: {cpu: 100m, memory: 64Mi},
			min: {cpu: 50m}, max: {cpu: "1", memory: 1Gi},
			maxLimitRequestRatio: {cpu: "5"}},
		{type: Pod, max: {cpu: "2"}},
		{type: PersistentVolumeClaim, min: {storage: 1Gi}, max: {storage: 10Gi}}]}}`))
	pod := func(name, resources string) string {
		return `{metadata: {name: ` + name + `}, spec: {containers: [{name: a, image: a:1, resources: {` + resources + `}}]}}`
	}
	got := c.must(c.create("pods", "demo", pod("plain", ""))).(*corev1.Pod)
	r := got.Spec.Containers[0].Resources
	if quantities(r.Requests) != "map[cpu:100m memory:64Mi]" || quantities(r.Limits) != "map[cpu:500m memory:1Gi]" {
		t.Errorf("defaults: requests %v, limits %v", quantities(r.Requests), quantities(r.Limits))
	}
	const told = "LimitRanger plugin set: cpu, memory request for container a; cpu, memory limit for container a"
	if text := got.Annotations["kubernetes.io/limit-ranger"]; text != told {
		t.Errorf("the annotation is %q", text)
	}
	for resources, want := range map[string]string{
		"requests: {cpu: 10m}, limits: {cpu: 40m}": "minimum cpu usage per Container is 50m, but request is 10m",
		"requests: {cpu: 1}, limits: {cpu: 2}":     "maximum cpu usage per Container is 1, but limit is 2",
		"requests: {cpu: 100m}, limits: {cpu: 1}":  "cpu max limit to request ratio per Container is 5, but provided ratio is 10.000000",
	} {
		_, err := c.create("pods", "demo", pod("bad", resources))
		wants(t, err, apierr.ErrForbidden, `pods "bad" is forbidden: `+want)
	}
	two := `{name: a, image: a:1, resources: {requests: {cpu: 800m}, limits: {cpu: 800m}}}`
	_, err := c.create("pods", "demo", `{metadata: {name: large}, spec: {containers: [`+
		strings.Join([]string{
			two, strings.Replace(two, "name: a", "name: b", 1), strings.Replace(two, "name: a", "name: c", 1),
		}, ", ")+`]}}`)
	wants(t, err, apierr.ErrForbidden, `pods "large" is forbidden: maximum cpu usage per Pod is 2, but limit is 2400m`)

	claim := func(size string) string {
		return `{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: ` + size + `}}}}`
	}
	const refused = `persistentvolumeclaims "data" is forbidden: `
	_, err = c.create("persistentvolumeclaims", "demo", claim("20Gi"))
	wants(t, err, apierr.ErrForbidden, refused+"maximum storage usage per PersistentVolumeClaim is 10Gi, but request is 20Gi")
	_, err = c.create("persistentvolumeclaims", "demo", claim("500Mi"))
	wants(t, err, apierr.ErrForbidden, refused+"minimum storage usage per PersistentVolumeClaim is 1Gi, but request is 500Mi")
	c.must(c.create("persistentvolumeclaims", "demo", claim("2Gi")))
}

// TestPodSecurity enforces a level, warns about another, and lists the pods that violate a new one.
func TestPodSecurity(t *testing.T) {
	c := local(t)
	const privileged = `{metadata: {name: root}, spec: {containers: [{name: a, image: a:1, securityContext: {privileged: true}}]}}`
	c.must(c.create("pods", "demo", privileged))
	ns, err := c.get("namespaces", "", "demo")
	if err != nil {
		t.Fatal(err)
	}
	label := func(level string) []string {
		t.Helper()
		next := ns.(*corev1.Namespace).DeepCopy()
		next.ResourceVersion = ""
		next.Labels = map[string]string{"pod-security.kubernetes.io/enforce": level, "pod-security.kubernetes.io/warn": "restricted"}
		v, err := c.update("namespaces", next, "")
		if level == "strict" {
			wants(t, err, apierr.ErrInvalid, `Namespace "demo" is invalid: `+
				`metadata.labels[pod-security.kubernetes.io/enforce]: Invalid value: "strict"`)
			return nil
		}
		c.must(v, err)
		return v.Warnings
	}
	label("strict")
	if said := label("baseline"); !slices.Contains(said, `root: privileged`) {
		t.Errorf("about the pod that breaks the new level: %q", said)
	}
	_, err = c.create("pods", "demo", strings.Replace(privileged, "root", "second", 1))
	wants(t, err, apierr.ErrForbidden, `pods "second" is forbidden: `+
		`violates PodSecurity "baseline:latest": privileged (container "a" must not set`)
	v, err := c.create("pods", "demo", `{metadata: {name: plain}, spec: {containers: [{name: a, image: a:1}]}}`)
	c.must(v, err)
	const would = `would violate PodSecurity "restricted:latest": allowPrivilegeEscalation != false`
	if len(v.Warnings) != 1 || !strings.HasPrefix(v.Warnings[0], would) {
		t.Errorf("warnings %q", v.Warnings)
	}
	v, err = c.create("replicationcontrollers", "demo", `{metadata: {name: web}, spec: {selector: {a: b},
		template: {metadata: {labels: {a: b}}, spec: {containers: [{name: a, image: a:1}]}}}}`)
	c.must(v, err)
	if len(v.Warnings) != 1 {
		t.Errorf("warnings about a controller of pods: %q", v.Warnings)
	}
}

// TestPodSecurityVersions checks that the audit mode annotates the audit event, by the rules of the pinned version.
func TestPodSecurityVersions(t *testing.T) {
	const pod = `{metadata: {name: p}, spec: {securityContext: {sysctls: [{name: net.ipv4.tcp_keepalive_time, value: "1"}]},
		containers: [{name: a, image: a:1}]}}`
	for version, want := range map[string]string{
		"v1.28": `would violate PodSecurity "baseline:v1.28": forbidden sysctls (net.ipv4.tcp_keepalive_time)`,
		"v1.29": "",
	} {
		c := local(t)
		c.must(c.update("namespaces", c.read("namespaces", `metadata: {name: demo, labels: {pod-security.kubernetes.io/audit: baseline,
			pod-security.kubernetes.io/audit-version: `+version+`}}`), ""))
		if got := c.audited("pods", pod)["pod-security.kubernetes.io/audit-violations"]; got != want {
			t.Errorf("%s: got %q, want %q", version, got, want)
		}
	}
}
