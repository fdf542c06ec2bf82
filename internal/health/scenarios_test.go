package health_test

import (
	"fmt"
	"slices"
)

// scenarios returns all scenarios. Each begins with the Deployment and the Service web. The remedies that need
// real volumes or a real repository run in e2e/isolated and e2e/suites.
func scenarios() []scenario {
	return slices.Concat(
		memberScenarios(), nodeScenarios(), podScenarios(), workloadScenarios(), rollbackScenarios(),
		networkScenarios(), gatewayScenarios(), storageScenarios(), snapshotScenarios(), replicaScenarios(), otherScenarios(),
		directoryScenarios(),
	)
}

// applying returns a step that applies manifests.
func applying(manifests ...string) func(*testCluster) {
	return func(c *testCluster) { c.apply(manifests...) }
}

// onMachines returns a step that changes the machines.
func onMachines(edit func(*machines)) func(*testCluster) {
	return func(c *testCluster) { c.machines.change(edit) }
}

func otherScenarios() []scenario {
	const migration = `{kind: StorageVersionMigration, metadata: {name: old}, spec: {resource: {group: "", resource: %s}}}`
	heartbeatTo := func(path string) func(*testCluster) {
		return func(c *testCluster) {
			c.apply(`{kind: Secret, metadata: {name: ping, namespace: kube-system, labels: {wherry.dev/alerts: heartbeat}},
				stringData: {url: "` + c.receiver + path + `"}}`)
		}
	}
	return []scenario{
		{
			name: "the server of a webhook was uninstalled",
			want: "validatingwebhookconfiguration policy: WebhookDown",
			cause: applying(`{kind: ValidatingWebhookConfiguration, metadata: {name: policy}, webhooks: [{name: p.example.com,
				sideEffects: None, admissionReviewVersions: [v1], clientConfig: {service: {namespace: default, name: gone}}}]}`),
		},
		{
			name: "the server of an API was uninstalled",
			want: "apiservice v1.example.com: APIDown",
			cause: applying(`{kind: APIService, metadata: {name: v1.example.com}, spec: {group: example.com, version: v1,
				groupPriorityMinimum: 1, versionPriority: 1, service: {namespace: default, name: gone}}}`),
		},
		{
			name: "a policy refuses the writes of a migration",
			want: "storageversionmigration old: MigrationBlocked",
			prepare: applying(
				`{kind: PodTemplate, metadata: {name: t}, template: {spec: {containers: [{name: main, image: good}]}}}`,
				`{kind: ValidatingAdmissionPolicy, metadata: {name: frozen},
					spec: {validations: [{expression: "false", reason: Forbidden}],
					matchConstraints: {resourceRules: [
						{apiGroups: [""], apiVersions: [v1], resources: [podtemplates], operations: [UPDATE]}]}}}`,
				`{kind: ValidatingAdmissionPolicyBinding, metadata: {name: frozen},
					spec: {policyName: frozen, validationActions: [Deny]}}`,
			),
			cause:  applying(fmt.Sprintf(migration, "podtemplates")),
			before: func(c *testCluster) { c.delete("ValidatingAdmissionPolicyBinding", "frozen") },
		},
		{
			name:  "the resource of a migration does not exist",
			want:  "storageversionmigration old: MigrationFailed",
			cause: applying(fmt.Sprintf(migration, "widgets")),
		},
		{
			name:    "the controller of a finalizer is gone",
			want:    "configmap default/held: StuckTerminating",
			prepare: applying(`{kind: ConfigMap, metadata: {name: held, finalizers: [example.com/hold]}}`),
			cause:   func(c *testCluster) { c.delete("ConfigMap", "held") },
		},
		{
			name:   "a receiver of alerts is down",
			want:   "secret kube-system/ping: AlertsFailing",
			cause:  heartbeatTo("/down"),
			before: heartbeatTo("/up"),
		},
		unreadyCustomResource(),
	}
}
