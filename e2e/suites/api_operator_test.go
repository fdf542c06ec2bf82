package suites

import (
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"k8s.io/client-go/util/cert"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// operatorFile returns the path of a file that scripts/operators.sh has made.
func operatorFile(t *testing.T, path ...string) string {
	t.Helper()
	dir := input(t, "WHERRY_OPERATORS", "operators")
	return filepath.Join(dir, filepath.Join(path...))
}

// pushOperator builds an image of a program from scripts/operators.sh and adds it to the registry. It returns the image's name.
func pushOperator(t *testing.T, name string) string {
	t.Helper()
	body, err := os.ReadFile(operatorFile(t, name))
	if err != nil {
		t.Fatal(err)
	}
	layer := testimage.Layer{{Name: name, Body: body, Mode: 0o755}}
	image, err := testimage.Build(testimage.Spec{Layers: []testimage.Layer{layer}, Entrypoint: []string{"/" + name}})
	if err != nil {
		t.Fatal(err)
	}
	if err := harness.Shared.Registry.Push(name+":1", image); err != nil {
		t.Fatal(err)
	}
	return harness.RegistryHost + "/" + name + ":1"
}

// operatorYAML runs an operator with all permissions. Its arguments are the namespace, the name, the number of
// replicas, the image, and more fields of the pod and of the container.
const operatorYAML = `
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: %[1]s}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: default, namespace: %[1]s}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[2]s}
spec:
  replicas: %[3]d
  selector: {matchLabels: {app: %[2]s}}
  template:
    metadata: {labels: {app: %[2]s}}
    spec: {%[5]s containers: [{name: main, image: "%[4]s", command: [/%[2]s]%[6]s}]}
`

// greetings describes the resource of e2e/operator and its webhooks. The arguments are the namespace and the
// certificate of the webhooks' server, which is also its CA, and the key.
const greetings = `
apiVersion: v1
kind: Secret
metadata: {name: certificates}
data: {tls.crt: "%[2]s", tls.key: "%[3]s"}
---
apiVersion: v1
kind: Service
metadata: {name: webhooks}
spec: {selector: {app: operator}, ports: [{port: 443, targetPort: 9443}]}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: greetings.operator.example.com}
spec:
  group: operator.example.com
  scope: Namespaced
  names: {plural: greetings, kind: Greeting}
  conversion: {strategy: Webhook, webhook: {conversionReviewVersions: [v1], clientConfig: {
    caBundle: "%[2]s", service: {namespace: %[1]s, name: webhooks, path: /convert}}}}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    schema: {openAPIV3Schema: {type: object, properties: {status: &status {type: object, properties: {configMap: {type: string}}},
      spec: {type: object, properties: {words: {type: string}, to: {type: string}}}}}}
  - name: v1beta1
    served: true
    storage: false
    subresources: {status: {}}
    schema: {openAPIV3Schema: {type: object, properties: {status: *status, spec: {type: object, properties: {text: {type: string}}}}}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: greetings}
webhooks:
- name: greetings.operator.example.com
  sideEffects: None
  admissionReviewVersions: [v1]
  rules: [{apiGroups: [operator.example.com], apiVersions: [v1], resources: [greetings], operations: [CREATE, UPDATE]}]
  clientConfig: {caBundle: "%[2]s", service: {namespace: %[1]s, name: webhooks, path: /mutate-operator-example-com-v1-greeting}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: greetings}
webhooks:
- name: greetings.operator.example.com
  sideEffects: None
  admissionReviewVersions: [v1]
  rules: [{apiGroups: [operator.example.com], apiVersions: [v1], resources: [greetings], operations: [CREATE, UPDATE]}]
  clientConfig: {caBundle: "%[2]s", service: {namespace: %[1]s, name: webhooks, path: /validate-operator-example-com-v1-greeting}}
`

// TestOperator runs an operator that was made with controller-runtime: two replicas, of which one leads, with
// webhooks that default, validate and convert its resource.
func TestOperator(t *testing.T) {
	t.Parallel()
	image, ns := pushOperator(t, "operator"), harness.Namespace(t)
	crt, key, err := cert.GenerateSelfSignedCertKey("webhooks."+ns+".svc", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	text := base64.StdEncoding.EncodeToString
	shared := fmt.Sprintf(greetings, ns, text(crt), text(key)) + "---" + fmt.Sprintf(operatorYAML, ns, "operator", 2, image,
		"volumes: [{name: certificates, secret: {secretName: certificates}}],",
		`, volumeMounts: [{name: certificates, mountPath: /certificates}], readinessProbe: {tcpSocket: {port: 9443}, periodSeconds: 1}`)
	t.Cleanup(func() { harness.CleanUp(t, shared, "-n", ns, "delete", "-f", "-") })
	harness.Apply(t, ns, shared)
	t.Cleanup(func() { harness.CleanUp(t, "", "-n", ns, "delete", "greetings", "--all") }) // the operator removes their finalizers
	harness.Wherry(t, "-n", ns, "rollout", "status", "deployment/operator", "--timeout=230s")

	greeting := func(version, name, spec string) string {
		return "{apiVersion: operator.example.com/" + version + ", kind: Greeting, metadata: {name: " + name + "}, spec: {" + spec + "}}"
	}
	hello := greeting("v1", "hello", "words: hello")
	harness.Eventually(t, func() error { // the webhooks' Service gets its endpoints
		_, err := harness.TryWherry(t, hello, "-n", ns, "create", "--dry-run=server", "-f", "-")
		return err
	})
	harness.Refused(t, greeting("v1", "silent", "to: you"), []string{"-n", ns, "apply", "-f", "-"}, "denied the request: nothing to say")
	harness.Refused(t, hello, []string{"-n", ns, "create", "--dry-run=server", "--warnings-as-errors", "-f", "-"}, "greetings are public")
	harness.Apply(t, ns, hello)
	harness.Apply(t, ns, greeting("v1beta1", "bye", `text: "good bye, moon"`))
	harness.Says(t, "hello, world", "-n", ns, "get", "configmap", "hello", "-o", "jsonpath={.data.text}")
	harness.Says(t, "good bye, moon", "-n", ns, "get", "configmap", "bye", "-o", "jsonpath={.data.text}")
	harness.Says(t, "hello, world hello", "-n", ns, "get", "greetings.v1beta1.operator.example.com", "hello", "-o",
		"jsonpath={.spec.text} {.status.configMap}")
	harness.Refused(t, greeting("v1beta1", "bye", `text: "good bye, sun"`), []string{"-n", ns, "apply", "-f", "-"},
		"the addressee cannot change")

	// The operator sees changes of the objects that it owns.
	harness.Wherry(t, "-n", ns, "delete", "configmap", "hello")
	by := harness.Says(t, "operator-", "-n", ns, "get", "configmap", "hello", "-o", "jsonpath={.data.by}")
	// The other replica leads after the first replica has ended.
	harness.Wherry(t, "-n", ns, "delete", "pod", by)
	harness.Eventually(t, func() error {
		now, err := harness.TryWherry(t, "", "-n", ns, "get", "configmap", "hello", "-o", "jsonpath={.data.by}")
		if err == nil && now == by {
			err = errors.New("no other replica leads")
		}
		return err
	})

	// A finalizer runs before the object and its dependents are removed.
	harness.Wherry(t, "-n", ns, "delete", "greeting", "hello", "bye", "--timeout=230s")
	harness.Wherry(t, "-n", ns, "get", "configmap", "hello-farewell")
	harness.Wherry(t, "-n", ns, "wait", "--for=delete", "configmap/hello", "--timeout=230s")
}

// TestSampleController runs Kubernetes' example of a controller, which creates a Deployment for each of its objects.
func TestSampleController(t *testing.T) {
	t.Parallel()
	image, ns := pushOperator(t, "sample-controller"), harness.Namespace(t)
	crd, err := os.ReadFile(operatorFile(t, "crd-status-subresource.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	shared := string(crd) + "---" + fmt.Sprintf(operatorYAML, ns, "sample-controller", 1, image, "", "")
	t.Cleanup(func() { harness.CleanUp(t, shared, "-n", ns, "delete", "-f", "-") })
	harness.Apply(t, ns, shared)
	harness.Wherry(t, "wait", "--for=condition=Established", "crd/foos.samplecontroller.k8s.io", "--timeout=230s")
	harness.Apply(t, ns, `{apiVersion: samplecontroller.k8s.io/v1alpha1, kind: Foo, metadata: {name: foo},
		spec: {deploymentName: bar, replicas: 2}}`)
	replicas := []string{"-n", ns, "get", "deployment", "bar", "-o", "jsonpath={.spec.replicas} {.metadata.ownerReferences[0].kind}"}
	harness.Says(t, "2 Foo", replicas...)
	harness.Says(t, "Foo synced successfully", "-n", ns, "events", "--for=foo/foo")
	harness.Wherry(t, "-n", ns, "scale", "deployment", "bar", "--replicas=1")
	harness.Says(t, "2 Foo", replicas...)
	harness.Wherry(t, "-n", ns, "delete", "foo", "foo")
	harness.Wherry(t, "-n", ns, "wait", "--for=delete", "deployment/bar", "--timeout=230s")
}
