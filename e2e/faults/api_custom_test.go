package faults

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
)

const backups = `
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: backups.e2e.example.com}
spec:
  group: e2e.example.com
  scope: Namespaced
  names: {plural: backups, kind: Backup, shortNames: [bk]}
  versions:
  - name: v1
    served: true
    storage: true
    additionalPrinterColumns: [{name: Schedule, type: string, jsonPath: .spec.schedule}]
    schema: {openAPIV3Schema: {type: object, description: A Backup saves data., properties: {spec: {type: object, properties: {
      schedule: {type: string, default: daily}, keep: {type: integer, x-kubernetes-validations: [{rule: self < 9, message: too many}]}}}}}}
`

// TestCustomResources adds a kind to the API and uses it, also on a new leader and
// on a member that was restarted.
func TestCustomResources(t *testing.T) {
	harness.Breaks(t)
	ns := harness.Namespace(t)
	harness.Apply(t, "", backups)
	t.Cleanup(func() { harness.CleanUp(t, backups, "delete", "-f", "-") })
	harness.Wherry(t, "wait", "--for=condition=Established", "crd/backups.e2e.example.com")
	for _, member := range harness.Members { // without waiting: each member catches up before it responds
		for _, path := range []string{"/apis/e2e.example.com/v1", "/openapi/v2", "/openapi/v3/apis/e2e.example.com/v1"} {
			out, err := harness.Kube(t, member).RESTClient().Get().AbsPath(path).DoRaw(t.Context())
			if err != nil || !strings.Contains(string(out), `"kind":"Backup"`) {
				t.Errorf("%s of %s lacks the new kind: %v", path, member, err)
			}
		}
	}
	resource := func(name, keep string) string {
		return "{apiVersion: e2e.example.com/v1, kind: Backup, metadata: {name: " + name + "}, spec: {keep: " + keep + "}}"
	}
	harness.Apply(t, ns, resource("first", "3"))
	harness.Apply(t, ns, resource("first", "4"))
	harness.Says(t, "4", "-n", ns, "get", "backup", "first", "-o", "jsonpath={.spec.keep}")
	harness.Refused(t, resource("second", "9"), []string{"apply", "-n", ns, "-f", "-"}, "spec.keep: Invalid value: 9: too many")
	harness.Refused(t, resource("second", "x"), []string{"apply", "-n", ns, "-f", "-"}, "spec.keep: Invalid value")
	if out := harness.Wherry(t, "explain", "backup.spec"); !strings.Contains(out, "schedule") {
		t.Errorf("explain: %s", out)
	}
	served := func(when string) {
		t.Helper()
		for _, member := range harness.Members {
			harness.Eventually(t, func() error {
				ctx, cancel := context.WithTimeout(t.Context(), harness.Attempt)
				defer cancel()
				get := harness.Kube(t, member).RESTClient().Get()
				out, err := get.AbsPath("/apis/e2e.example.com/v1/namespaces", ns, "backups/first").DoRaw(ctx)
				if err == nil && !strings.Contains(string(out), `"schedule":"daily"`) {
					err = fmt.Errorf("%s gives %s", member, out)
				}
				if err != nil && strings.Contains(err.Error(), "could not find the requested resource") {
					t.Fatalf("%s: %s does not know the kind: %v", when, member, err)
				}
				return err
			})
		}
	}
	served("at first")
	was := harness.Leader(t)
	if err := harness.Shared.Kill(t.Context(), was, ""); err != nil {
		t.Fatal(err)
	}
	harness.Replaced(t, was)
	harness.Says(t, "daily", "get", "bk", "-n", ns)
	if err := harness.Shared.Start(t.Context(), was, ""); err != nil {
		t.Fatal(err)
	}
	served("after a restart")
	harness.Wherry(t, "delete", "crd", "backups.e2e.example.com")
	harness.Refused(t, "", []string{"get", "backups", "-n", ns}, "(NotFound)", "backups") // kubectl still has the kind in its cache
}
