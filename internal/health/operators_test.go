package health_test

import (
	"fmt"
	"strings"
	"time"
)

const databases = `{kind: CustomResourceDefinition, metadata: {name: databases.example.com}, spec: {group: example.com,
	scope: Namespaced, names: {plural: databases, kind: Database}, versions: [{name: v1, served: true, storage: true,
	schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}`

// reportDatabase returns a step in which an operator sets a condition Ready without a time. `wherry why` then has to say a text.
func reportDatabase(ready, says string) func(*testCluster) {
	return func(c *testCluster) {
		c.writeFile("db.yaml", fmt.Sprintf(`{apiVersion: example.com/v1, kind: Database, metadata: {name: db},
 status: {conditions: [{type: Ready, status: %q, message: the password is wrong}]}}`, ready))
		pass(time.Second)
		out, err := c.shell("wherry -n default apply --server-side -f db.yaml && wherry -n default why database/db", "")
		if err != nil || !strings.Contains(out, says) {
			c.Errorf("with Ready=%s, why prints %q, %v; want %q", ready, out, err, says)
		}
	}
}

func unreadyCustomResource() scenario {
	return scenario{
		name:    "a custom resource is not ready",
		want:    "database default/db: ResourceNotReady",
		says:    "the password is wrong",
		prepare: applying(databases),
		cause:   reportDatabase("False", "it is not ready: the password is wrong"),
		after:   reportDatabase("True", "database/db has no problem."),
	}
}
