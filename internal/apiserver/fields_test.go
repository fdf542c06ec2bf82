package apiserver_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

func refusesField(t *testing.T, err error, path string) {
	t.Helper()
	if !errors.Is(err, apierr.ErrInvalid) || !strings.Contains(err.Error(), path+": Forbidden") {
		t.Errorf("want a refusal of %s, got %v", path, err)
	}
}

// Pod Security allows root and an unmasked /proc with hostUsers: false, but nodes create no user namespace.
func TestUserNamespacesAreRefused(t *testing.T) {
	c := local(t)
	const template = `{metadata: {labels: {a: b}}, spec: {hostUsers: %v, restartPolicy: %s, containers: [{name: c, image: i}]}}`
	service, job := fmt.Sprintf(template, false, "Always"), fmt.Sprintf(template, false, "Never")
	workload := `spec: {selector: {matchLabels: {a: b}}, template: ` + service + `}`
	for resource, text := range map[string]string{
		"pods":                   `spec: {hostUsers: false, containers: [{name: c, image: i, securityContext: {procMount: Unmasked}}]}`,
		"podtemplates":           `template: ` + service,
		"replicationcontrollers": `spec: {template: ` + service + `}`,
		"replicasets.apps":       workload, "deployments.apps": workload, "daemonsets.apps": workload, "statefulsets.apps": workload,
		"jobs.batch":     `spec: {template: ` + job + `}`,
		"cronjobs.batch": `spec: {schedule: "@daily", jobTemplate: {spec: {template: ` + job + `}}}`,
	} {
		_, err := c.create(resource, "demo", `{metadata: {name: a}, `+text+`}`)
		refusesField(t, err, "spec.hostUsers")
	}
	d := c.must(c.create("deployments.apps", "demo", `{metadata: {name: b}, spec: {selector: {matchLabels: {a: b}}, template: `+
		fmt.Sprintf(template, true, "Always")+`}}`)).DeepCopyObject().(*appsv1.Deployment)
	d.Spec.Template.Spec.HostUsers = new(false)
	_, err := c.update("deployments.apps", d, "")
	refusesField(t, err, "spec.template.spec.hostUsers")
}

// A pod that another version has accepted can be changed, but gains nothing from the field.
func TestStoredUserNamespaceGrantsNothing(t *testing.T) {
	c := local(t)
	c.must(c.create("namespaces", "", `{metadata: {name: strict, labels: {pod-security.kubernetes.io/enforce: restricted}}}`))
	const confined = `securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}`
	pod := c.must(c.create("pods", "strict", `{metadata: {name: a}, spec: {containers: [{name: c, image: i, `+confined+`}], `+
		`securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}}}`)).DeepCopyObject().(*corev1.Pod)
	pod.Spec.HostUsers, pod.ResourceVersion = new(false), ""
	k, _ := c.codec.Kinds().ByKey("pods")
	r, err := k.Record(pod)
	if err == nil {
		_, err = c.store.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}})
	}
	if err != nil {
		t.Fatal(err)
	}
	pod.Labels = map[string]string{"a": "b"}
	c.must(c.update("pods", pod.DeepCopy(), ""))
	debug := func(change func(*corev1.SecurityContext)) error {
		p := pod.DeepCopy()
		e := corev1.EphemeralContainerCommon{Name: "e", Image: "i", SecurityContext: p.Spec.Containers[0].SecurityContext.DeepCopy()}
		change(e.SecurityContext)
		p.Spec.EphemeralContainers = []corev1.EphemeralContainer{{EphemeralContainerCommon: e}}
		_, err := c.update("pods", p, "ephemeralcontainers")
		return err
	}
	refusesField(t, debug(func(s *corev1.SecurityContext) { s.ProcMount = new(corev1.UnmaskedProcMount) }),
		"spec.ephemeralContainers[0].securityContext.procMount")
	if err := debug(func(s *corev1.SecurityContext) { s.RunAsUser = new(int64(0)) }); !strings.Contains(fmt.Sprint(err), "runAsUser=0") {
		t.Errorf("root under the level restricted: %v", err)
	}
}

func TestFieldsWithoutEffect(t *testing.T) {
	c := local(t)
	const pod = `{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": {
		"securityContext": {"seLinuxOptions": {"level": "s0"}, "appArmorProfile": {"type": "RuntimeDefault"}},
		"volumes": [{"name": "v", "emptyDir": {}}],
		"containers": [{"name": "c", "image": "i", "lifecycle": {"stopSignal": "SIGINT"},
			"volumeMounts": [{"name": "v", "mountPath": "/v", "bindMountOptions": ["noexec"]}]}]}}`
	apply := func() (*corev1.Pod, string) {
		v, err := c.api.Patch(t.Context(), admin, c.at("pods", "demo", "a", ""), types.ApplyPatchType,
			[]byte(strings.ReplaceAll(pod, "\t", " ")), api.WriteOptions{FieldManager: "test"})
		return c.must(v, err).(*corev1.Pod), strings.Join(v.Warnings, "\n")
	}
	first, warnings := apply()
	for _, path := range []string{"spec.securityContext.seLinuxOptions", "spec.securityContext.appArmorProfile.type",
		"spec.containers[0].lifecycle.stopSignal", "spec.containers[0].volumeMounts[0].bindMountOptions"} {
		if !strings.Contains(warnings, path+": ") {
			t.Errorf("no warning about %s: %s", path, warnings)
		}
	}
	if s := first.Spec; s.Containers[0].Lifecycle.StopSignal != nil || s.Containers[0].VolumeMounts[0].BindMountOptions != nil ||
		s.SecurityContext.SELinuxOptions == nil {
		t.Errorf("stored %v", &s)
	}

	_, err := c.create("pods", "demo", `{metadata: {name: b}, spec: {containers: [{name: c, image: i, `+
		`securityContext: {appArmorProfile: {type: Localhost, localhostProfile: x}}}]}}`)
	refusesField(t, err, "spec.containers[0].securityContext.appArmorProfile.type")
	v, err := c.create("services", "demo",
		`{metadata: {name: a, annotations: {metallb.io/address-pool: first}}, spec: {ports: [{port: 80}]}}`)
	if err != nil || len(v.Warnings) != 1 ||
		!strings.HasPrefix(v.Warnings[0], "metadata.annotations[metallb.io/address-pool]") {
		t.Errorf("warnings %q, %v", v.Warnings, err)
	}
}

func TestUnsafeSysctlsWarn(t *testing.T) {
	c := local(t)
	warnings := func(name string) string {
		v, err := c.create("podtemplates", "demo", `{metadata: {name: `+name+`}, template: {spec: {containers: [{name: c, image: i}], `+
			`securityContext: {sysctls: [{name: net.ipv4.ip_forward, value: "1"}]}}}}`)
		c.must(v, err)
		return strings.Join(v.Warnings, "\n")
	}
	if got := warnings("a"); !strings.Contains(got, "add it to allowed-unsafe-sysctls") {
		t.Errorf("warnings %q", got)
	}
	c.must(c.create("configmaps", "kube-system", `{metadata: {name: wherry}, data: {allowed-unsafe-sysctls: net.ipv4.ip_forward}}`))
	if got := warnings("b"); got != "" {
		t.Errorf("warnings %q", got)
	}
}

func TestIngressWarnings(t *testing.T) {
	const resource = "ingresses.networking.k8s.io"
	c := local(t)
	create := func(name, class string) (api.Value, error) {
		return c.create(resource, "demo", `{metadata: {name: `+name+`, annotations: {nginx.ingress.kubernetes.io/server-snippet: x}}, `+
			`spec: {ingressClassName: `+class+`, defaultBackend: {service: {name: web, port: {number: 80}}}}}`)
	}
	warns := func(want string) func(api.Value, error) api.Object {
		return func(v api.Value, err error) api.Object {
			t.Helper()
			if got := strings.Join(v.Warnings, "\n"); len(v.Warnings) != min(len(want), 1) || !strings.Contains(got, want) {
				t.Errorf("warnings %q, want %q", got, want)
			}
			return c.must(v, err).DeepCopyObject().(api.Object)
		}
	}
	ours := warns("answer 503")(create("a", "nginx"))
	ours.SetLabels(map[string]string{"a": "b"})
	ours = warns("answer 503")(c.update(resource, ours, ""))
	warns("")(c.update(resource, ours, "status"))
	warns("no traffic is routed")(create("b", "edge"))
	warns("")(c.create("ingressclasses.networking.k8s.io", "", `{metadata: {name: edge}, spec: {controller: example.com/edge}}`))
	warns("")(create("c", "edge"))
	c.must(c.create("configmaps", "kube-system", `{metadata: {name: wherry}, data: {ingress: "false"}}`))
	warns("no traffic is routed")(create("d", "wherry"))
}
