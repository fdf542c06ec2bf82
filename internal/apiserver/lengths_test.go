package apiserver_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

func TestLongListsAreRefused(t *testing.T) {
	list := func(n int, format string) string {
		var entries []string
		for i := range n {
			entries = append(entries, fmt.Sprintf(format, i+1))
		}
		return "[" + strings.Join(entries, ", ") + "]"
	}
	c := local(t)
	c.must(c.create("serviceaccounts", "demo", "{metadata: {name: many}, imagePullSecrets: "+list(5001, "{name: s%d}")+"}"))
	labels := strings.Trim(list(501, "l%d: a"), "[]")
	_, err := c.create("services", "demo", "{metadata: {name: s, labels: {"+labels+"}}, spec: {ports: [{port: 80}]}}")
	if !strings.Contains(fmt.Sprint(err), "metadata.labels: Forbidden") {
		t.Errorf("a Service with 501 labels gives %v, want a refusal", err)
	}
	_, err = c.create("pods", "demo", "{metadata: {name: p, labels: {"+labels+"}}, spec: {containers: [{name: a, image: a}]}}")
	if !strings.Contains(fmt.Sprint(err), "metadata.labels: Forbidden") {
		t.Errorf("a pod with 501 labels gives %v, want a refusal", err)
	}
	labels = strings.Trim(list(5001, "l%d: a"), "[]")
	_, err = c.create("configmaps", "demo", "{metadata: {name: s, labels: {"+labels+"}}}")
	if !strings.Contains(fmt.Sprint(err), "metadata: Forbidden: has 5001 labels") {
		t.Errorf("a ConfigMap with 5,001 labels gives %.200v, want a refusal", err)
	}
	selector := func(n int) string {
		return "{matchExpressions: [{key: a, operator: In, values: " + list(n-1, "v%d") + "}]}"
	}
	const policies = "networkpolicies.networking.k8s.io"
	const container = "{name: c%d, image: a}"
	long := strings.Repeat("a", 4097)
	_, err = c.create("configmaps", "demo", "{metadata: {name: s, ownerReferences: [{apiVersion: v1, kind: A, uid: u, name: "+long+"}]}}")
	if !strings.Contains(fmt.Sprint(err), "metadata.ownerReferences: Forbidden") {
		t.Errorf("an owner with a long name gives %.200v, want a refusal", err)
	}
	requesting := func(names int) string {
		return "containers: " + list(names, "{name: c%[1]d, image: a, resources: {limits: {example.com/r%[1]d: 1}}}")
	}
	placed := func(constraints int) string {
		return "containers: " + list(1, container) +
			", affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [" + selector(499) + "]}}}" +
			", topologySpreadConstraints: " + list(constraints, "{topologyKey: k%d, maxSkew: 1, whenUnsatisfiable: DoNotSchedule}")
	}
	for i, tt := range []struct{ name, resource, spec, want string }{
		{"at the limit", "pods", "containers: " + list(100, container), ""},
		{"containers", "pods", "containers: " + list(101, container), "spec.containers: Forbidden: has 101 entries"},
		{"resource names at the limit", "pods", requesting(32), ""},
		{"resource names", "pods", requesting(33), "name 33 different resources"},
		{"an image", "pods", "containers: [{name: a, image: " + long + "}]", "spec.containers[*].image: Forbidden: has 4097 bytes"},
		{"a path at the limit", "pods", "containers: [{name: a, image: a, workingDir: " + long[1:] + "}]", ""},
		{"a name in a template", "jobs.batch", "template: {spec: {volumes: [{name: v, image: {reference: " + long + "}}]}}",
			"spec.template.spec.volumes[*].image.reference: Forbidden"},
		{"scripts and variables", "pods",
			fmt.Sprintf("containers: [{name: a, image: a, command: [%[1]s], args: [%[1]s], env: [{name: a, value: %[1]s}]}]", long), ""},
		{"a Service's selector", "services", "ports: [{port: 80}], selector: {" + strings.Trim(list(101, "l%d: a"), "[]") + "}",
			"spec.selector: Forbidden: has 101 entries"},
		{"all ports of a Compose project", "pods",
			"containers: [{name: a, image: a, ports: " + list(4096, "{containerPort: %d}") + "}]", ""},
		{"the sum of several lists", "pods", "containers: " + list(2, "{name: c%d, image: a, env: "+list(2501, "{name: e%d}")+"}"),
			"spec.containers[*].env: Forbidden: has 5002 entries"},
		{"entries from admission", "pods", "serviceAccountName: many, containers: " + list(1, container),
			"spec.imagePullSecrets: Forbidden"},
		{"a template", "jobs.batch", "template: {spec: {tolerations: " + list(501, "{key: k%d}") + "}}",
			"spec.template.spec.tolerations: Forbidden"},
		{"the labels of a template", "jobs.batch", "template: {metadata: {labels: {" + labels + "}}}",
			"spec.template.metadata.labels: Forbidden"},
		{"the managed fields of a template", "jobs.batch", "template: {metadata: {managedFields: [{fieldsV1: {" +
			strings.Trim(list(1000, `"f:%d": {}`), "[]") + "}}]}, spec: {restartPolicy: Never, containers: " +
			list(1, container) + "}}", ""},
		{"mounts", "pods", "containers: [{name: a, image: a, volumeMounts: " + list(501, "{name: v, mountPath: /%d}") + "}]",
			"spec.containers[*].volumeMounts: Forbidden"},
		{"projected sources", "pods", "containers: " + list(1, container) + ", volumes: [{name: v, projected: {sources: " +
			list(501, "{configMap: {name: c%d}}") + "}}]", "spec.volumes[*].projected.sources: Forbidden"},
		{"placement at the limit", "pods", placed(500), ""},
		{"placement", "pods", placed(501), "topologySpreadConstraints have 1001 entries"},
		{"placement in a template", "jobs.batch", "template: {spec: {" + placed(501) + "}}", "topologySpreadConstraints have 1001 entries"},
		{"a Service", "services", "ports: " + list(5001, "{name: p%[1]d, port: %[1]d}"), "spec.ports: Forbidden"},
		{"session affinity", "services", "sessionAffinity: ClientIP, ports: " + list(201, "{name: p%[1]d, port: %[1]d}"),
			"the limit with sessionAffinity is 200"},
		{"a selector at the limit", policies, "podSelector: " + selector(1000), ""},
		{"the sum of selectors", policies, "podSelector: " + selector(500) + ", egress: [{to: [{podSelector: " + selector(501) + "}]}]",
			"the selectors have 1001 entries"},
		{"a policy's other lists", policies, "ingress: [{ports: " + list(5001, "{port: %d}") + "}]", ""},
		{"a budget", "poddisruptionbudgets.policy", "selector: " + selector(1001), "the selectors have 1001 entries"},
		{"an autoscaler", "horizontalpodautoscalers.autoscaling",
			"maxReplicas: 1, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: a}, metrics: " +
				list(101, "{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: %d}}}"),
			"spec.metrics: Forbidden: has 101 entries"},
		{"an Ingress", "ingresses.networking.k8s.io", "rules: " + list(5001, "{host: h%d}"), "spec.rules: Forbidden"},
		{"a claim's volume", "persistentvolumeclaims", "volumeName: " + long, "spec.volumeName: Forbidden"},
		{"a claim", "persistentvolumeclaims", "selector: " + selector(1001), "the selectors have 1001 entries"},
	} {
		_, err := c.create(tt.resource, "demo", fmt.Sprintf("{metadata: {name: o%d}, spec: {%s}}", i, tt.spec))
		if (err == nil) != (tt.want == "") || !strings.Contains(fmt.Sprint(err), tt.want) {
			t.Errorf("%s: got %.300v, want %q", tt.name, err, tt.want)
		}
	}
}

func TestStoredLongListsMayStayButNotGrow(t *testing.T) {
	const resource = "deployments.apps"
	c := local(t)
	created := c.must(c.create(resource, "demo", aDeployment)).(*appsv1.Deployment)
	withArgs := func(n int) *appsv1.Deployment {
		d := created.DeepCopy()
		d.ResourceVersion = ""
		d.Spec.Template.Spec.Containers[0].Args = slices.Repeat([]string{"a"}, n)
		return d
	}
	k, _ := c.codec.Kinds().ByKey(resource)
	r, err := k.Record(withArgs(6000))
	if err != nil {
		t.Fatal(err)
	}
	_, err = c.store.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}})
	wants(t, err, nil, "")

	_, err = c.update(resource, withArgs(6001), "")
	wants(t, err, apierr.ErrInvalid, `Deployment.apps "web" is invalid: spec.template.spec.containers[*].args: Forbidden`)
	for _, n := range []int{6000, 5999} {
		d := withArgs(n)
		d.Spec.Paused = true
		c.must(c.update(resource, d, ""))
	}
	_, err = c.delete(resource, "demo", "web", policy(metav1.DeletePropagationForeground))
	wants(t, err, nil, "")
}

// Kubernetes' validation quotes all owners once for each further controller.
func TestLongValuesDoNotMultiplyErrors(t *testing.T) {
	uid := strings.Repeat("u", 300)
	var owners []string
	for i := range 400 {
		owners = append(owners, fmt.Sprintf("{apiVersion: v1, kind: Pod, name: p%d, uid: %s, controller: %t}", i, uid, i < 16))
	}
	_, err := local(t).create("configmaps", "demo", "metadata: {name: a, ownerReferences: ["+strings.Join(owners, ", ")+"]}")
	message := fmt.Sprint(err)
	if !strings.Contains(message, "Only one reference can have Controller") || len(message) > 1<<20 {
		t.Errorf("the error has %d bytes: %.100s; want a refusal of the owners in at most 1 MiB", len(message), message)
	}
}

func TestControllersHaveLimitedRoomInMetadata(t *testing.T) {
	c := local(t)
	for n, want := range map[int]error{5050: nil, 5101: apierr.ErrInvalid} {
		m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: fmt.Sprint(n), Annotations: map[string]string{}}}
		for i := range n {
			m.Annotations[fmt.Sprint(i)] = ""
		}
		controller := api.User{Name: "system:serviceaccount:kube-system:deployment-controller", Groups: admin.Groups}
		if _, err := c.api.As(controller).Create(t.Context(), m); !errors.Is(err, want) {
			t.Errorf("%d annotations: got %.200v, want %v", n, err, want)
		}
	}
}

func TestManagersCannotBeExchangedForLabels(t *testing.T) {
	c := local(t)
	withLabels := func(n int) *corev1.ConfigMap {
		m := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "full", Labels: map[string]string{}}}
		for i := range n {
			m.Labels[fmt.Sprint(i)] = ""
		}
		return m
	}
	c.must(c.create("configmaps", "demo", `{metadata: {name: full, labels: {"0": ""}}}`))
	full := c.must(c.update("configmaps", withLabels(5000), ""))
	if len(full.GetManagedFields()) == 0 {
		t.Fatal("the update has recorded no manager")
	}
	if _, err := c.update("configmaps", withLabels(5001), ""); !strings.Contains(fmt.Sprint(err), "the limit is 5000") {
		t.Errorf("5,001 labels in place of 5,000 labels and a manager: got %.200v, want an error about the limit", err)
	}
}
