package health_test

import (
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/routing"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/store"
)

// scenarios returns all scenarios. Each begins with the Deployment and the Service web. The remedies that need
// real volumes or a real repository run in e2e/recovery_status_test.go.
func scenarios() []scenario {
	return slices.Concat(
		memberScenarios(), nodeScenarios(), podScenarios(), workloadScenarios(), rollbackScenarios(),
		networkScenarios(), gatewayScenarios(), storageScenarios(), snapshotScenarios(), replicaScenarios(), otherScenarios(),
	)
}

// applying returns a step that applies manifests.
func applying(manifests ...string) func(*world) {
	return func(w *world) { w.apply(manifests...) }
}

// onMachines returns a step that changes the machines.
func onMachines(edit func(*machines)) func(*world) {
	return func(w *world) { w.machines.change(edit) }
}

// c2Answers returns a step after which member c2 describes itself in a certain way.
func c2Answers(answer *wherryv1.VersionResponse) func(*world) {
	return onMachines(func(m *machines) { m.members["c2"].answer = answer })
}

// membersDown returns a step after which exactly the named members are down.
func membersDown(names ...string) func(*world) {
	return onMachines(func(m *machines) {
		for name, each := range m.members {
			each.down = slices.Contains(names, name)
		}
	})
}

func memberScenarios() []scenario {
	repaired := c2Answers(newMember().answer)
	return []scenario{
		{name: "a member stops", want: "member c3: MemberLost", cause: membersDown("c3")},
		{
			name:  "a member's disk is full",
			want:  "member c2: MemberDiskFull",
			cause: c2Answers(&wherryv1.VersionResponse{Version: "v1", DiskUnwritable: "its disk is full"}),
			after: repaired,
		},
		{
			name:  "a member's disk is slow",
			want:  "member c2: MemberDiskSlow",
			cause: c2Answers(&wherryv1.VersionResponse{Version: "v1", DiskSlow: "a write took 3s"}),
			after: repaired,
		},
		{
			name:  "a member's file has a mistake",
			want:  "member c2: MemberConfigInvalid",
			cause: c2Answers(&wherryv1.VersionResponse{Version: "v1", AuthenticationInvalid: true}),
			after: repaired,
		},
		{
			name:  "the OpenID provider is down",
			want:  "member c2: IssuerUnreachable",
			says:  "https://id.example.com",
			cause: c2Answers(&wherryv1.VersionResponse{Version: "v1", IssuerFailure: "https://id.example.com: refused"}),
			after: repaired,
		},
		{
			name:  "only one member is upgraded",
			want:  "cluster: UpgradeUnfinished",
			cause: c2Answers(&wherryv1.VersionResponse{Version: "v2"}),
			after: onMachines(func(m *machines) {
				m.members["c1"].answer = m.members["c2"].answer
				m.members["c3"].answer = m.members["c2"].answer
			}),
		},
		{
			name:  "a member leaves",
			want:  "cluster: TwoMembers",
			cause: onMachines(func(m *machines) { delete(m.members, "c3") }),
			after: onMachines(func(m *machines) { m.members["c4"] = newMember() }),
		},
		{
			name:  "two members stop",
			want:  "cluster: NoMajority",
			cause: membersDown("c2", "c3"),
			after: onMachines(func(m *machines) { m.members["c3"].down = false }), // the command starts c2
		},
		{
			name:  "elections fail",
			want:  "cluster: NoLeader",
			cause: onMachines(func(m *machines) { m.leaderless = true }),
			after: onMachines(func(m *machines) { m.leaderless = false }),
		},
		{
			name:      "all members stop",
			want:      "cluster: Unreachable",
			cause:     membersDown("c1", "c2", "c3"),
			backdated: true,
			after:     membersDown(),
		},
	}
}

// n1Reports returns a step after which node n1 has a condition. The zero value stands for no trouble.
func n1Reports(kind corev1.NodeConditionType, status corev1.ConditionStatus, reason string) func(*world) {
	return onMachines(func(m *machines) {
		m.nodes["n1"].trouble = corev1.NodeCondition{Type: kind, Status: status, Reason: reason}
	})
}

const onN1 = "nodeSelector: {kubernetes.io/hostname: n1}"

func nodeScenarios() []scenario {
	repaired := n1Reports("", "", "")
	list := []scenario{
		{
			name:    "noded stops",
			want:    "node n1: NodeLost",
			prepare: applying(deployment("app", "image: good", onN1), service("app", "")),
			cause:   onMachines(func(m *machines) { m.nodes["n1"].down = time.Now() }),
		},
		{
			name:  "a node is not ready",
			want:  "node n1: NodeNotReady",
			cause: n1Reports(corev1.NodeReady, "False", ""),
			after: repaired,
		},
		{
			name: "all nodes leave",
			want: "cluster: NoNodes",
			cause: func(w *world) {
				w.machines.change(func(m *machines) { clear(m.nodes) })
				w.delete("Node", "n1")
				w.delete("Node", "n2")
			},
			after: onMachines(func(m *machines) { m.nodes["n3"] = &node{address: "192.0.2.13"} }),
		},
		{
			name:    "a pod needs a cordoned node",
			want:    "node n1: NodeCordoned",
			prepare: applying(`{kind: Node, metadata: {name: n1}, spec: {unschedulable: true}}`),
			cause:   applying(deployment("app", "image: good", onN1)),
		},
		{
			name:  "the disk of the volumes is not mounted",
			want:  "node n1: VolumeDirMissing",
			cause: n1Reports(assignment.VolumeDirProblem, "True", assignment.VolumeDirMissing),
		},
		{
			name:  "the disk of the volumes is full",
			want:  "node n1: VolumeDirFull",
			cause: n1Reports(assignment.VolumeDirProblem, "True", assignment.VolumeDirFull),
			after: repaired,
		},
		{
			name: "a clock is wrong",
			want: "node n1: ClockSkew",
			cause: onMachines(func(m *machines) {
				m.nodes["n1"].vitals = assignment.Vitals{Skew: time.Hour, SkewSince: time.Now()}
			}),
		},
	}
	for _, condition := range []string{"DiskPressure", "MemoryPressure", "PIDPressure", "DiskUnwritable"} {
		list = append(list, scenario{
			name:  "a node has " + condition,
			want:  "node n1: " + condition,
			cause: n1Reports(corev1.NodeConditionType(condition), "True", ""),
			after: repaired,
		})
	}
	return list
}

func n1Offline(offline bool) func(*world) {
	return onMachines(func(m *machines) { m.nodes["n1"].offline = offline })
}

func podScenarios() []scenario {
	const login = `image: good, env: [
		{name: USER, valueFrom: {secretKeyRef: {name: login, key: user}}},
		{name: PASSWORD, valueFrom: {secretKeyRef: {name: login, key: password}}}]`
	corrected := applying(deployment("app", "image: good", ""))
	return []scenario{
		{
			name:  "a program crashes",
			want:  "deployment default/app: CrashLoop",
			cause: applying(deployment("app", "image: crash", "")),
			after: corrected,
		},
		{
			name: "the new revision crashes while the old one has no image",
			want: "deployment default/app: CrashLoop",
			cause: func(w *world) {
				w.apply(deployment("app", "image: typo", ""))
				pass(time.Minute)
				w.apply(deployment("app", "image: crash", ""))
			},
			after: corrected,
		},
		{
			name:  "a program exceeds its memory",
			want:  "deployment default/app: OutOfMemory",
			cause: applying(deployment("app", "image: hungry, resources: {limits: {memory: 32Mi}}", "")),
		},
		{
			name:   "an image does not exist",
			want:   "deployment default/app: ImagePull",
			cause:  applying(deployment("app", "image: typo", "")),
			blanks: []string{"IMAGE", "good"},
		},
		{
			name:    "DNS fails on a node",
			want:    "deployment default/app: ImagePull",
			says:    "the registry cannot be reached",
			prepare: n1Offline(true),
			cause:   applying(deployment("app", "image: good", onN1)),
			after:   n1Offline(false),
		},
		{
			name:   "a Secret with named keys is missing",
			want:   "deployment default/app: MissingConfig",
			cause:  applying(deployment("app", login, "")),
			blanks: []string{"VALUE", "secret"},
		},
		{
			name:    "a key of a Secret is missing",
			want:    "deployment default/app: MissingConfig",
			says:    "has no key password",
			prepare: applying(`{kind: Secret, metadata: {name: login}, stringData: {user: ann}}`),
			cause:   applying(deployment("app", login, "")),
			blanks:  []string{"VALUE", "secret"},
		},
		{
			name: "a pod waits for a Service after its ConfigMap has come",
			want: "pod default/app: WaitingForService",
			says: "default/db",
			cause: func(w *world) {
				w.apply(`{kind: Pod, metadata: {name: app, annotations: {wherry.dev/start-after: db}},
					spec: {containers: [{name: main, image: good}], volumes: [{name: app, configMap: {name: app}}]}}`)
				w.awaitOnly("pod default/app: MissingConfig")
				w.apply(`{kind: ConfigMap, metadata: {name: app}}`)
			},
		},
		{
			name:  "a container may not run as root",
			want:  "deployment default/app: InvalidConfig",
			cause: applying(deployment("app", "image: root, securityContext: {runAsNonRoot: true}", "")),
			edit:  "s/runAsNonRoot: true/runAsNonRoot: false/",
		},
		{
			name:   "a pod is too large",
			want:   "deployment default/app: Unschedulable",
			cause:  applying(deployment("app", "image: good, resources: {requests: {cpu: 90}}", "")),
			blanks: []string{"AMOUNT", "1"},
		},
		{
			name:    "a volume cannot be mounted",
			want:    "deployment default/app: NotStarting",
			says:    "no route to host",
			prepare: n1Offline(true),
			cause:   applying(deployment("app", "image: good", onN1+", volumes: [{name: v, nfs: {server: nas, path: /}}]")),
			after:   n1Offline(false),
		},
		{
			name:  "a probe fails",
			want:  "deployment default/app: NotReady",
			cause: applying(deployment("app", "image: deaf", "")),
			after: corrected,
		},
		{
			name: "a pod without a controller fails",
			want: "pod default/app: PodFailed",
			cause: applying(`{kind: Pod, metadata: {name: app},
				spec: {restartPolicy: Never, containers: [{name: main, image: crash}]}}`),
		},
	}
}

// rollingBack returns a Deployment with the strategy Recreate that rolls back automatically.
func rollingBack(image string) string {
	return strings.Replace(deployment("app", "image: "+image, ""), "{name: app}, spec: {", `{name: app,
		annotations: {wherry.dev/auto-rollback: "true"}}, spec: {progressDeadlineSeconds: 30, strategy: {type: Recreate}, `, 1)
}

func workloadScenarios() []scenario {
	const job = `{backoffLimit: 0, template: {spec: {restartPolicy: Never, containers: [{name: main, image: %s}]}}}`
	return []scenario{
		{
			name:  "the new revision crashes while the old one serves",
			want:  "deployment default/web: RolloutStuck",
			cause: applying(deployment("web", "image: crash", "")),
		},
		{
			name:    "a bad manifest is rolled back",
			want:    "deployment default/app: RolledBack",
			prepare: applying(rollingBack("good")),
			cause: func(w *world) {
				w.apply(rollingBack("typo"))
				pass(time.Minute)
			},
		},
		{
			name:    "a tool applies a bad manifest twice",
			want:    "deployment default/app: RolledBack",
			prepare: applying(rollingBack("good")),
			cause: func(w *world) {
				for attempt := range 2 {
					w.apply(rollingBack("typo"))
					pass(time.Minute)
					if d := lookup[*appsv1.Deployment](w, "Deployment", "app"); d.Status.ReadyReplicas != 1 {
						w.Fatalf("after attempt %d, the status is %+v, want a ready pod", attempt+1, d.Status)
					}
				}
			},
		},
		{
			name:    "a quota is used up",
			want:    "deployment default/app: PodsRefused",
			prepare: applying(`{kind: ResourceQuota, metadata: {name: small}, spec: {hard: {pods: "1"}}}`),
			cause:   applying(deployment("app", "image: good", "")),
			edit:    `s/pods: "1"/pods: "9"/`,
		},
		{
			name:    "the workload of an Ingress is stopped",
			want:    "deployment default/web: ScaledToZero",
			prepare: applying(ingress("name: web", "web", "")),
			cause:   applying(strings.Replace(deployment("web", "image: good", ""), "spec: {", "spec: {replicas: 0, ", 1)),
		},
		{
			name:  "a Job fails",
			want:  "job default/once: JobFailed",
			cause: applying(`{kind: Job, metadata: {name: once}, spec: ` + fmt.Sprintf(job, "crash") + `}`),
		},
		{
			name: "the run of a CronJob hangs",
			want: "cronjob default/often: CronJobMissed",
			cause: func(w *world) {
				w.apply(`{kind: CronJob, metadata: {name: often}, spec: {schedule: "*/5 * * * *", timeZone: UTC,
					concurrencyPolicy: Forbid, jobTemplate: {spec: ` + fmt.Sprintf(job, "good") + `}}}`)
				pass(time.Hour)
			},
		},
		{
			name: "an autoscaler's pods have no request",
			want: "horizontalpodautoscaler default/web: AutoscalerFailing",
			cause: applying(`{kind: HorizontalPodAutoscaler, metadata: {name: web},
				spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}}`),
			blanks: []string{"AMOUNT", "100m"},
		},
	}
}

// storeIssuedCertificate stores a certificate of shop.example.com as ingressd does.
func storeIssuedCertificate(w *world) {
	certificate, _ := keyPair(89)
	w.apply(fmt.Sprintf(`{kind: Secret, metadata: {name: issued, namespace: %s, labels: {%s: "true"}}, stringData: {value: %q}}`,
		routing.Namespace, routing.CertificateLabel, certificate))
}

func networkScenarios() []scenario {
	const (
		withTLS = "tls: [{hosts: [shop.example.com], secretName: tls}]"
		canary  = `name: next, annotations: {nginx.ingress.kubernetes.io/canary: "true",
			nginx.ingress.kubernetes.io/canary-weight: "20"}`
	)
	withCanary := applying(
		deployment("next", "image: good", ""), service("next", ""), ingress("name: web", "web", ""), ingress(canary, "next", ""),
	)
	expiringIn := func(days int) func(*world) {
		return func(w *world) { w.apply(tlsSecret(days)) }
	}
	withCertificate := func(w *world) { w.apply(tlsSecret(60), ingress("name: web", "web", withTLS)) }
	renew := func(w *world) {
		certificate, key := keyPair(89)
		w.writeFile("CERT", certificate)
		w.writeFile("KEY", key)
	}
	return []scenario{
		{
			name:   "a selector gets a mistake",
			want:   "service default/web: NoEndpoints",
			cause:  applying(strings.Replace(service("web", ""), "app: web", "app: wbe", 1)),
			blanks: []string{"KEY=VALUE", "app=web"},
		},
		{
			name:    "the port of a load balancer is taken",
			want:    "service default/web: NoAddress",
			says:    "belongs to service default/app",
			prepare: applying(deployment("app", "image: good", ""), service("app", "type: LoadBalancer")),
			cause:   applying(service("web", "type: LoadBalancer")),
			edit:    "s/ port: 8080/ port: 8081/",
		},
		{
			name:    "the Service of an Ingress is deleted",
			want:    "ingress default/web: InvalidIngress",
			prepare: applying(service("app", ""), deployment("app", "image: good", ""), ingress("name: web", "app", "")),
			cause:   func(w *world) { w.delete("Service", "app") },
			edit:    "s/name: app/name: web/",
		},
		{
			name: "an Ingress is refused its host while its pods start",
			want: "ingress default/app: InvalidIngress",
			says: "belongs to the namespace blog",
			prepare: applying(`{kind: Namespace, metadata: {name: blog}}`,
				`{kind: Ingress, metadata: {name: first, namespace: blog}, spec: {rules: [{host: shop.example.com}]}}`),
			cause: func(w *world) {
				w.apply(deployment("app", "image: deaf", ""), service("app", ""), ingress("name: app", "app", ""))
			},
			edit:  "s/shop.example.com/store.example.com/",
			after: applying(deployment("app", "image: good", "")),
		},
		{
			name:    "a canary is promoted",
			want:    "ingress default/next: InvalidIngress",
			says:    "it has the main route's backend",
			prepare: withCanary,
			cause:   applying(ingress("name: web", "next", "")),
		},
		{
			name:    "the main Ingress is deleted before its canary is promoted",
			want:    "ingress default/next: InvalidIngress",
			prepare: withCanary,
			cause:   func(w *world) { w.delete("Ingress", "web") },
		},
		{
			name:    "a certificate is not issued",
			want:    "ingress default/web: CertificateMissing",
			prepare: applying(settings(`ingress-certificates: "true"`), ingress("name: web", "web", "")),
			cause:   applying(ingress("name: web", "web", withTLS)),
			after:   storeIssuedCertificate,
		},
		{
			name:      "a certificate expires soon",
			want:      "ingress default/web: CertificateExpiring",
			prepare:   withCertificate,
			cause:     expiringIn(3),
			backdated: true,
			before:    renew,
		},
		{
			name:      "a certificate has expired",
			want:      "ingress default/web: CertificateExpired",
			prepare:   withCertificate,
			cause:     expiringIn(-1),
			backdated: true,
			before:    renew,
		},
	}
}

// fillClaimAtItsLimit lets the claim data grow up to its present size, and reports it as nearly full.
func fillClaimAtItsLimit(w *world) {
	c := lookup[*corev1.PersistentVolumeClaim](w, "PersistentVolumeClaim", "data").DeepCopy()
	metav1.SetMetaDataAnnotation(&c.ObjectMeta, claims.Grow, "1Gi")
	c.Status.Conditions = append(c.Status.Conditions, corev1.PersistentVolumeClaimCondition{
		Type:               claims.NearlyFull,
		Status:             corev1.ConditionTrue,
		LastTransitionTime: metav1.Now(),
	})
	r := must(kindNamed("PersistentVolumeClaim").Record(c))
	w.commit(store.Change{Op: store.Put, Key: r.Key, Record: r})
}

func storageScenarios() []scenario {
	const ofState, ofClaim = true, false
	longAgo := func() time.Time { return time.Now().AddDate(0, 0, -30) }
	return []scenario{
		{
			name:  "the class of a claim does not exist",
			want:  "claim default/data: ClaimPending",
			cause: applying(claim("storageClassName: longhorn")),
		},
		{
			name:    "a nearly full claim is at the limit of its growth",
			want:    "claim default/data: ClaimCannotGrow",
			says:    "limits it to 1Gi",
			prepare: withBackups,
			cause:   fillClaimAtItsLimit,
		},
		{
			name:    "data are being restored",
			want:    "claim default/data: ClaimArriving",
			prepare: withBackups,
			cause:   transfer(`"kind":"Restore","state":"Restoring"`),
			after:   transfer(`"kind":"Restore","state":"Done"`),
		},
		{
			name:    "a restore fails",
			want:    "claim default/data: RestoreFailed",
			says:    "a pack is missing",
			prepare: withBackups,
			cause:   transfer(`"kind":"Restore","state":"Restoring","problem":"a pack is missing"`),
			after:   transfer(`"kind":"Restore","state":"Done"`),
		},
		{
			name:    "a move fails",
			want:    "claim default/data: TransferFailed",
			prepare: withBackups,
			cause:   transfer(`"kind":"Move","from":"n2","state":"Moving","problem":"no space"`),
			after:   transfer(`"kind":"Move","state":"Done"`),
		},
		{
			name:    "the backup of a claim fails",
			want:    "claim default/data: BackupFailed",
			prepare: withBackups,
			cause:   changeSeries(ofClaim, func(s *backupcatalog.Series) { s.Backup = failedTask() }),
		},
		{
			name:      "the backup of the state is late",
			want:      "cluster: BackupOverdue",
			prepare:   withBackups,
			cause:     changeSeries(ofState, func(s *backupcatalog.Series) { s.Backup.Succeeded = longAgo() }),
			backdated: true,
		},
		{
			name:    "a backup is not consistent",
			want:    "claim default/data: BackupNotConsistent",
			prepare: withBackups,
			cause: changeSeries(ofClaim, func(s *backupcatalog.Series) {
				s.Backup = failedTask()
				s.Backup.Inconsistent = true
			}),
		},
		{
			name:    "the drill of the state fails",
			want:    "cluster: DrillFailed",
			prepare: withBackups,
			cause:   changeSeries(ofState, func(s *backupcatalog.Series) { s.Drill = failedTask() }),
		},
		{
			name:      "the drill of a claim is late",
			want:      "claim default/data: DrillOverdue",
			prepare:   withBackups,
			cause:     changeSeries(ofClaim, func(s *backupcatalog.Series) { s.Drill.Succeeded = longAgo() }),
			backdated: true,
		},
		{
			name:    "the repository is append-only",
			want:    "claim default/data: RetentionFailed",
			prepare: withBackups,
			cause:   changeSeries(ofClaim, func(s *backupcatalog.Series) { s.Retention = failedTask() }),
			after:   applying(settings(`backup-retention: "false"`)),
		},
	}
}

func otherScenarios() []scenario {
	const migration = `{kind: StorageVersionMigration, metadata: {name: old}, spec: {resource: {group: "", resource: %s}}}`
	heartbeatTo := func(path string) func(*world) {
		return func(w *world) {
			w.apply(`{kind: Secret, metadata: {name: ping, namespace: kube-system, labels: {wherry.dev/alerts: heartbeat}},
				stringData: {url: "` + w.receiver + path + `"}}`)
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
			before: func(w *world) { w.delete("ValidatingAdmissionPolicyBinding", "frozen") },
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
			cause:   func(w *world) { w.delete("ConfigMap", "held") },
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
