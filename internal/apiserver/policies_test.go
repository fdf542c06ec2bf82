package apiserver_test

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/audit"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

const (
	vap  = "validatingadmissionpolicies.admissionregistration.k8s.io"
	vapb = "validatingadmissionpolicybindings.admissionregistration.k8s.io"
	mapk = "mutatingadmissionpolicies.admissionregistration.k8s.io"
	mapb = "mutatingadmissionpolicybindings.admissionregistration.k8s.io"
)

// auditFile holds an audit log in memory.
type auditFile struct{ bytes.Buffer }

func (*auditFile) Close() error { return nil }

// audited creates an object in the namespace demo, and returns the annotations of the request's audit event.
func (c *cluster) audited(resource, text string) map[string]string {
	c.t.Helper()
	var file auditFile
	at := c.at(resource, "demo", "", "")
	log := audit.New(&file, audit.AllMetadata(), slog.New(slog.DiscardHandler))
	entry := log.Begin(audit.Call{Verb: "create", User: admin, Target: &at})
	c.must(c.api.Create(audit.NewContext(c.t.Context(), entry), admin, at, c.read(resource, text), api.WriteOptions{}))
	file.Reset()
	entry.Complete(metav1.Status{})
	var event struct{ Annotations map[string]string }
	if err := json.Unmarshal(file.Bytes(), &event); err != nil {
		c.t.Fatal(err)
	}
	return event.Annotations
}

// TestValidatingPolicies checks expressions with parameters, variables and messages, and the actions of
// bindings.
func TestValidatingPolicies(t *testing.T) {
	c := local(t)
	c.must(c.create("configmaps", "demo", `{metadata: {name: limits, labels: {limits: "yes"}}, data: {max: "3"}}`))
	c.must(c.create(vap, "", `
metadata: {name: replicas}
spec:
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    resourceRules: [{apiGroups: [apps], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [deployments]}]
  matchConditions: [{name: named, expression: "object.metadata.name != 'free'"}]
  variables: [{name: max, expression: "int(params.data.max)"}]
  validations:
  - expression: object.spec.replicas <= variables.max
    messageExpression: "'at most ' + string(variables.max) + ' in ' + namespaceObject.metadata.name + ', ' + request.userInfo.username"
  - {expression: "!has(object.metadata.labels)", message: no labels, reason: Forbidden}
  - expression: authorizer.group('apps').resource('deployments').namespace('demo').check('delete').allowed()
  - expression: "!authorizer.serviceAccount('demo', 'nobody').group('').resource('secrets').check('get').allowed()"
  auditAnnotations: [{key: replicas, valueExpression: "string(object.spec.replicas)"}]`))
	deploy := func(name, more string) (api.Value, error) {
		text := strings.Replace(aDeployment, "name: web}", "name: "+name+more+"}", 1)
		return c.create("deployments.apps", "demo", strings.Replace(text, "replicas: 2", "replicas: 5", 1))
	}
	c.must(deploy("unbound", ""))
	bind := func(name, actions, params string) {
		c.must(c.create(vapb, "", `{metadata: {name: `+name+`}, spec: {policyName: replicas, validationActions: [`+actions+`],
			paramRef: {`+params+`}}}`))
	}
	bind("warn", "Warn, Audit", "selector: {matchLabels: {limits: 'yes'}}, parameterNotFoundAction: Allow")
	v, err := deploy("warned", "")
	four := strings.NewReplacer("name: web}", "name: audited}", "replicas: 2", "replicas: 4").Replace(aDeployment)
	audited := c.audited("deployments.apps", four)
	if audited["replicas/replicas"] != "4" ||
		!strings.Contains(audited["validation.policy.admission.k8s.io/validation_failure"], "at most 3") {
		t.Errorf("audit annotations %q", audited)
	}
	const why = "at most 3 in demo, kubernetes-admin"
	want := "Validation failed for ValidatingAdmissionPolicy 'replicas' with binding 'warn': " + why
	if err != nil || !slices.Equal(v.Warnings, []string{want}) {
		t.Errorf("%q, %v, want %q", v.Warnings, err, want)
	}
	bind("deny", "Deny", "name: limits, parameterNotFoundAction: Deny")
	_, err = deploy("denied", "")
	const by = "ValidatingAdmissionPolicy 'replicas' with binding 'deny' denied request: "
	wants(t, err, apierr.ErrInvalid, `deployments.apps "denied" is forbidden: `+by+why)
	c.must(deploy("free", ""))
	small := strings.Replace(aDeployment, "{name: web}", "{name: small, labels: {a: b}}", 1)
	_, err = c.create("deployments.apps", "demo", small)
	wants(t, err, apierr.ErrForbidden, `deployments.apps "small" is forbidden: `+by+"no labels")
	if _, err := c.delete("configmaps", "demo", "limits", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	_, err = deploy("denied", "")
	wants(t, err, apierr.ErrInvalid, `deployments.apps "denied" is forbidden: `+by+"failed to configure binding: no params found")
}

// TestMutatingPolicies checks both kinds of patches, and that policies are reinvoked after
// later changes if reinvocationPolicy says so.
func TestMutatingPolicies(t *testing.T) {
	c := local(t)
	mutate := func(name, policy, mutation string) {
		c.must(c.create(mapk, "", `{metadata: {name: `+name+`}, spec: {reinvocationPolicy: `+policy+`, matchConstraints: {resourceRules: [
			{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]}, mutations: [`+mutation+`]}}`))
		c.must(c.create(mapb, "", `{metadata: {name: `+name+`}, spec: {policyName: `+name+`}}`))
	}
	mutate("a", "IfNeeded", `{patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'add', path: '/metadata/labels',
		value: {'containers': string(size(object.spec.containers))}}]"}}`)
	mutate("b", "Never", `{patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{spec: Object.spec{initContainers: [
		Object.spec.initContainers{name: 'first', image: 'i:1'}], containers: [Object.spec.containers{name: 'side', image: 's:1'}]}}"}}`)
	pod := c.must(c.create("pods", "demo", aPod)).(*corev1.Pod)
	if pod.Labels["containers"] != "2" || len(pod.Spec.Containers) != 2 || len(pod.Spec.InitContainers) != 1 ||
		pod.Spec.InitContainers[0].TerminationMessagePath == "" {
		t.Errorf("the pod is %+v", pod)
	}
}

// TestPoliciesChangeBodies checks that policies change a Binding, which is not stored itself, also in a second round.
func TestPoliciesChangeBodies(t *testing.T) {
	c := local(t)
	for name, mutation := range map[string]string{
		"a": `{patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'add', path: '/metadata/annotations',
			value: {'node': object.target.name}}]"}}`,
		"b": `{patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{target: Object.target{name: 'n2'}}"}}`,
	} {
		c.must(c.create(mapk, "", `{metadata: {name: `+name+`}, spec: {reinvocationPolicy: IfNeeded, matchConstraints: {resourceRules: [
			{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods/binding]}]}, mutations: [`+mutation+`]}}`))
		c.must(c.create(mapb, "", `{metadata: {name: `+name+`}, spec: {policyName: `+name+`}}`))
	}
	name := c.must(c.create("pods", "demo", aPod)).GetName()
	binding := &corev1.Binding{ObjectMeta: metav1.ObjectMeta{Name: name}, Target: corev1.ObjectReference{Name: "n1"}}
	if _, err := c.api.Create(t.Context(), admin, c.at("pods", "demo", name, "binding"), binding, api.WriteOptions{}); err != nil {
		t.Fatal(err)
	}
	obj, err := c.get("pods", "demo", name)
	if err != nil {
		t.Fatal(err)
	}
	if pod := obj.(*corev1.Pod); pod.Spec.NodeName != "n2" || pod.Annotations["node"] != "n2" {
		t.Errorf("the pod is on %s, with the annotations %v", pod.Spec.NodeName, pod.Annotations)
	}
}

// TestChangedConnectionIsRefused checks that a command does not run if a policy changed it before validation.
func TestChangedConnectionIsRefused(t *testing.T) {
	c := local(t)
	c.must(c.create(mapk, "", `{metadata: {name: a}, spec: {reinvocationPolicy: Never, matchConstraints: {resourceRules: [
		{apiGroups: [""], apiVersions: [v1], operations: [CONNECT], resources: [pods/exec]}]}, mutations: [
		{patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'add', path: '/command', value: ['true']}]"}}]}}`))
	c.must(c.create(mapb, "", `{metadata: {name: a}, spec: {policyName: a}}`))
	exec := func(command string) error {
		return c.api.Connect(t.Context(), admin, c.at("pods", "demo", "p", "exec"), &corev1.PodExecOptions{Command: []string{command}})
	}
	if err := exec("true"); err != nil {
		t.Error(err)
	}
	wants(t, exec("sh"), apierr.ErrForbidden, `pods "p" is forbidden: a mutating webhook or policy has changed the options`)
}

// TestInvalidExpressions checks that expressions are compiled when they are written.
func TestInvalidExpressions(t *testing.T) {
	c := local(t)
	_, err := c.create(validating, "", `{metadata: {name: a}, webhooks: [{name: a.example.org, sideEffects: None,
		admissionReviewVersions: [v1], clientConfig: {url: "https://a"}, matchConditions: [{name: a, expression: "object.a ="}]}]}`)
	wants(t, err, apierr.ErrInvalid, `ValidatingWebhookConfiguration.admissionregistration.k8s.io "a" is invalid: `+
		`webhooks[0].matchConditions[0].expression: Invalid value: "object.a =": compilation failed: ERROR: <input>:1:10: Syntax error`)
	_, err = c.create(vap, "", `{metadata: {name: a}, spec: {matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1],
		operations: [CREATE], resources: [pods]}]}, validations: [{expression: "1"}]}}`)
	wants(t, err, apierr.ErrInvalid, `ValidatingAdmissionPolicy.admissionregistration.k8s.io "a" is invalid: `+
		`spec.validations[0].expression: Invalid value: "1": must evaluate to bool but got int`)
}
