package apiserver_test

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestDefaultUserNamespaces(t *testing.T) {
	c := local(t)
	n := 0
	create := func(namespace, spec, container string) (string, error) {
		n++
		v, err := c.create("pods", namespace,
			fmt.Sprintf(`{metadata: {name: p%d}, spec: {%s containers: [{%s name: c, image: i}]}}`, n, spec, container))
		if err != nil {
			return "", err
		}
		if users := c.must(v, err).(*corev1.Pod).Spec.HostUsers; users != nil {
			return fmt.Sprint(*users), nil
		}
		return "unset", nil
	}
	check := func(namespace, spec, container, want string) {
		t.Helper()
		if got, err := create(namespace, spec, container); got != want {
			t.Errorf("%s %s%s hostUsers is %s, want %s (%v)", namespace, spec, container, got, want, err)
		}
	}
	check("demo", "", "", "unset")
	c.must(c.create("configmaps", "kube-system", `{metadata: {name: wherry}, data: {default-user-namespaces: "true"}}`))
	for name, mode := range map[string]string{"disk": "ReadWriteOnce", "shared": "ReadWriteMany"} {
		c.must(c.create("persistentvolumeclaims", "demo",
			`{metadata: {name: `+name+`}, spec: {accessModes: [`+mode+`], resources: {requests: {storage: 1Gi}}}}`))
	}
	check("demo", "", "securityContext: {runAsUser: 65535, capabilities: {add: [NET_ADMIN]}},", "false")
	check("demo", "volumes: [{name: v, persistentVolumeClaim: {claimName: disk}}],", "", "false")
	check("demo", "hostUsers: true,", "", "true")
	check("kube-system", "", "", "unset")
	for _, spec := range []string{
		"hostNetwork: true,", "hostPID: true,", "hostIPC: true,", "securityContext: {supplementalGroups: [65536]},",
		"initContainers: [{name: i, image: i, securityContext: {privileged: true}}],",
		"volumes: [{name: v, hostPath: {path: /a}}],", "volumes: [{name: v, persistentVolumeClaim: {claimName: shared}}],",
	} {
		check("demo", spec, "", "unset")
	}
	check("demo", "", "resources: {limits: {example.com/gpu: 1}},", "unset")
	check("demo", "os: {name: windows},", "", "unset")
}

func TestDefaultPodSecurityLevel(t *testing.T) {
	c := local(t)
	c.must(c.create("namespaces", "", `{metadata: {name: open, labels: {pod-security.kubernetes.io/enforce: privileged}}}`))
	c.must(c.create("configmaps", "kube-system", `{metadata: {name: wherry}, data: {default-pod-security-level: baseline}}`))
	const spec = `spec: {hostPID: true, containers: [{name: c, image: i}]}`
	for namespace, allowed := range map[string]bool{"demo": false, "open": true, "kube-system": true} {
		if _, err := c.create("pods", namespace, `{metadata: {name: a}, `+spec+`}`); (err == nil) != allowed {
			t.Errorf("a pod in %s: %v, want allowed: %v", namespace, err, allowed)
		}
		if v, err := c.create("podtemplates", namespace, `{metadata: {name: a}, template: {`+spec+`}}`); err != nil ||
			(len(v.Warnings) == 0) != allowed {
			t.Errorf("a template in %s: warnings %q, %v; want a warning: %v",
				namespace, v.Warnings, err, !allowed)
		}
	}
	pod := c.must(c.create("pods", "demo", `{metadata: {name: b}, spec: {hostUsers: false, `+
		`containers: [{name: c, image: i, securityContext: {procMount: Unmasked}}]}}`)).DeepCopyObject().(*corev1.Pod)
	const key = corev1.DeprecatedAppArmorBetaContainerAnnotationKeyPrefix + "c"
	pod.Annotations = map[string]string{key: "unconfined"}
	_, err := c.update("pods", pod, "")
	refusesField(t, err, "metadata.annotations["+key+"]")
}
