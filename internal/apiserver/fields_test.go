package apiserver_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

func refusesField(t *testing.T, err error, path string) {
	t.Helper()
	if !errors.Is(err, apierr.ErrInvalid) || !strings.Contains(err.Error(), path+": Forbidden") {
		t.Errorf("want a refusal of %s, got %v", path, err)
	}
}

func TestRefusedFieldsInTemplates(t *testing.T) {
	c := local(t)
	const template = `{metadata: {labels: {a: b}}, spec: {volumes: [{name: v, emptyDir: {medium: "%s"}}], restartPolicy: %s, ` +
		`containers: [{name: c, image: i}]}}`
	service, job := fmt.Sprintf(template, "Tape", "Always"), fmt.Sprintf(template, "Tape", "Never")
	workload := `spec: {selector: {matchLabels: {a: b}}, template: ` + service + `}`
	for resource, text := range map[string]string{
		"pods":                   `spec: {volumes: [{name: v, emptyDir: {medium: Tape}}], containers: [{name: c, image: i}]}`,
		"podtemplates":           `template: ` + service,
		"replicationcontrollers": `spec: {template: ` + service + `}`,
		"replicasets.apps":       workload, "deployments.apps": workload, "daemonsets.apps": workload, "statefulsets.apps": workload,
		"jobs.batch":     `spec: {template: ` + job + `}`,
		"cronjobs.batch": `spec: {schedule: "@daily", jobTemplate: {spec: {template: ` + job + `}}}`,
	} {
		_, err := c.create(resource, "demo", `{metadata: {name: a}, `+text+`}`)
		refusesField(t, err, "spec.volumes[0].emptyDir.medium")
	}
	d := c.must(c.create("deployments.apps", "demo", `{metadata: {name: b}, spec: {selector: {matchLabels: {a: b}}, template: `+
		fmt.Sprintf(template, "", "Always")+`}}`)).DeepCopyObject().(*appsv1.Deployment)
	d.Spec.Template.Spec.Volumes[0].EmptyDir.Medium = "Tape"
	_, err := c.update("deployments.apps", d, "")
	refusesField(t, err, "spec.template.spec.volumes[0].emptyDir.medium")
}

// A pod that another version has accepted can be changed.
func TestStoredRefusedField(t *testing.T) {
	c := local(t)
	const plain = `{metadata: {name: a}, spec: {containers: [{name: c, image: i}]}}`
	pod := c.must(c.create("pods", "demo", plain)).DeepCopyObject().(*corev1.Pod)
	pod.Annotations, pod.ResourceVersion = map[string]string{"seccomp.security.alpha.kubernetes.io/pod": "localhost/a"}, ""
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
	pod.Annotations["container.seccomp.security.alpha.kubernetes.io/c"] = "localhost/a"
	_, err = c.update("pods", pod, "")
	refusesField(t, err, "metadata.annotations[container.seccomp.security.alpha.kubernetes.io/c]")
}

func TestFieldsWithoutEffect(t *testing.T) {
	c := local(t)
	const pod = `{"apiVersion": "v1", "kind": "Pod",
		"metadata": {"name": "a", "annotations": {"kubernetes.io/egress-bandwidth": "1M"}}, "spec": {
		"securityContext": {"seLinuxOptions": {"level": "s0"}},
		"volumes": [{"name": "v", "emptyDir": {}}],
		"containers": [{"name": "c", "image": "i", "lifecycle": {"stopSignal": "SIGINT"},
			"volumeMounts": [{"name": "v", "mountPath": "/v", "bindMountOptions": ["noexec"]}]}]}}`
	apply := func() (*corev1.Pod, string) {
		v, err := c.api.Patch(t.Context(), admin, c.at("pods", "demo", "a", ""), types.ApplyPatchType,
			[]byte(strings.ReplaceAll(pod, "\t", " ")), api.WriteOptions{FieldManager: "test"})
		return c.must(v, err).(*corev1.Pod), strings.Join(v.Warnings, "\n")
	}
	first, warnings := apply()
	for _, path := range []string{"spec.securityContext.seLinuxOptions", "metadata.annotations[kubernetes.io/egress-bandwidth]",
		"spec.containers[0].lifecycle.stopSignal", "spec.containers[0].volumeMounts[0].bindMountOptions"} {
		if !strings.Contains(warnings, path+": ") {
			t.Errorf("no warning about %s: %s", path, warnings)
		}
	}
	if s := first.Spec; s.Containers[0].Lifecycle.StopSignal != nil || s.Containers[0].VolumeMounts[0].BindMountOptions != nil ||
		s.SecurityContext.SELinuxOptions == nil {
		t.Errorf("stored %v", &s)
	}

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

func TestRouteWarnings(t *testing.T) {
	const group = "gateway.networking.k8s.io"
	custom := func(kind, resource string) *api.Kind {
		return &api.Kind{Group: group, Version: "v1", Kind: kind, Resource: resource, Namespaced: kind != "GatewayClass",
			Verbs: []string{"create"}, New: func() api.Object { return &api.Dynamic{} }}
	}
	table, err := kinds.Table().With(custom("GatewayClass", "gatewayclasses"), custom("Gateway", "gateways"),
		custom("HTTPRoute", "httproutes"))
	if err != nil {
		t.Fatal(err)
	}
	codec := api.NewCodec(table, 16<<20)
	c := open(t, codec, store.NewLocal(codec), apiserver.Config{})
	c.must(c.create("gatewayclasses."+group, "", `{metadata: {name: wherry}, spec: {controllerName: wherry.dev/gateway}}`))
	c.must(c.create("gateways."+group, "demo", `{metadata: {name: ours}, spec: {gatewayClassName: wherry}}`))
	for gateway, want := range map[string]int{"ours": 1, "theirs": 0} {
		v, err := c.create("httproutes."+group, "demo", `{metadata: {name: `+gateway+`}, `+
			`spec: {parentRefs: [{name: `+gateway+`}], rules: [{filters: [{type: JWT}]}]}}`)
		if err != nil || len(v.Warnings) != want {
			t.Errorf("a route of the Gateway %s: warnings %q, error %v; want %d warnings", gateway, v.Warnings, err, want)
		}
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
	service := func(name string) (api.Value, error) {
		return c.create("services", "demo", `{metadata: {name: `+name+`, annotations: `+
			`{traefik.ingress.kubernetes.io/service.nativelb: "true"}}, spec: {clusterIP: None, ports: [{port: 80}]}}`)
	}
	warns("service.nativelb of the Service a is not supported")(service("a"))
	c.must(c.create("configmaps", "kube-system", `{metadata: {name: wherry-ingress-hosts}, data: {app.test: shop}}`))
	warns("belongs to the namespace shop")(c.create(resource, "demo", `{metadata: {name: login}, spec: {rules: [{host: app.test}]}}`))
	warns("no traffic is routed")(create("b", "edge"))
	warns("")(c.create("ingressclasses.networking.k8s.io", "", `{metadata: {name: edge}, spec: {controller: example.com/edge}}`))
	warns("")(create("c", "edge"))
	warns("")(service("c"))
	c.must(c.create("configmaps", "kube-system", `{metadata: {name: wherry}, data: {ingress: "false"}}`))
	warns("no traffic is routed")(create("d", "wherry"))
}

func TestDeletionOfAClassOpensNoIngress(t *testing.T) {
	const classes = "ingressclasses.networking.k8s.io"
	const allowList = "nginx.ingress.kubernetes.io/allowlist-source-range: 192.0.2.0/24"
	for _, tt := range []struct {
		name, controller, annotations, ingressClass string
		refused                                     bool
	}{
		{"wherry", "wherry.dev/ingress", allowList, "wherry", true},
		{"wherry", "wherry.dev/ingress", "metallb.io/loadBalancerIPs: 192.0.2.9", "wherry", true},
		{"wherry", "wherry.dev/ingress", allowList, "other", false},
		{"traefik", "wherry.dev/ingress", "", "traefik", false},
		{"nginx", "k8s.io/ingress-nginx", allowList, "nginx", false},
		{"internal", "wherry.dev/ingress", allowList, "internal", false}, // its Ingresses are then served nowhere
	} {
		c := local(t)
		c.must(c.create("ingresses.networking.k8s.io", "demo", `{metadata: {name: web}, spec: {ingressClassName: `+tt.ingressClass+
			`, defaultBackend: {service: {name: web, port: {number: 80}}}}}`))
		c.must(c.create(classes, "", fmt.Sprintf(`{metadata: {name: %s, annotations: {%s}}, spec: {controller: %s}}`,
			tt.name, tt.annotations, tt.controller)))
		err := c.api.As(admin).Delete(t.Context(), api.Key{Resource: classes, Name: tt.name}, metav1.DeleteOptions{})
		if refused := errors.Is(err, apierr.ErrForbidden); refused != tt.refused || !refused && err != nil {
			t.Errorf("%s: got %v, want a refusal: %v", tt.name, err, tt.refused)
		}
	}
}
