package health_test

import (
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// withData returns a Deployment that rolls back with its data. container and pod are further fields of its template.
func withData(container, pod string) string {
	return strings.Replace(deployment("app", container, pod), "{name: app}, spec: {", `{name: app,
		annotations: {wherry.dev/auto-rollback: data}}, spec: {progressDeadlineSeconds: 30, strategy: {type: Recreate}, `, 1)
}

// rollingBackSet returns a StatefulSet that rolls back automatically.
func rollingBackSet(image string) string {
	return strings.Replace(deployment("app", "image: "+image, ""), "Deployment, metadata: {name: app}", `StatefulSet, metadata: {name: app,
		annotations: {wherry.dev/auto-rollback: "true", wherry.dev/progress-deadline-seconds: "30"}}`, 1)
}

// failingUpdate returns a step that applies a manifest, and waits past its progress deadline.
func failingUpdate(manifest string) func(*testCluster) {
	return func(c *testCluster) {
		c.apply(manifest)
		pass(time.Minute)
	}
}

// losingSnapshot begins a revert of a claim that does not exist.
func losingSnapshot(c *testCluster) {
	d := lookup[*appsv1.Deployment](c, "Deployment", "app").DeepCopy()
	r := rollback.RecordOf(d)
	r.Update = &rollback.Update{
		ID: "a1", From: r.Current, To: r.Current, Phase: rollback.Reverting, Cause: rollback.Overdue, Started: []int{0},
		Volumes: []rollback.Volume{{Claim: "data", Name: "gone", Snapshot: "gone"}},
	}
	d.Annotations[rollback.RecordAnnotation] = r.String()
	must(c.api.As(api.User{Name: rollback.Controller}).Update(c.Context(), d))
}

func rollbackScenarios() []scenario {
	const (
		hostPort = ", ports: [{containerPort: 81, hostPort: 81}]"
		mount    = ", volumeMounts: [{name: v, mountPath: /v}]"
		hostPath = "volumes: [{name: v, hostPath: {path: /srv}}]"
	)
	return []scenario{
		{
			name:    "a StatefulSet is rolled back",
			want:    "statefulset default/app: RolledBack",
			prepare: applying(rollingBackSet("good")),
			cause:   failingUpdate(rollingBackSet("crash")),
		},
		{
			name:    "an update cannot get a snapshot",
			want:    "deployment default/app: UpdateWaiting",
			says:    "volume v is no claim",
			prepare: applying(withData("image: good"+mount, hostPath)),
			cause:   applying(withData("image: better"+mount, hostPath)),
		},
		{
			name:    "an update fails behind a host port",
			want:    "deployment default/app: UpdateFailed",
			says:    "the host's network or ports",
			prepare: applying(withData("image: good"+hostPort, "")),
			cause:   failingUpdate(withData("image: crash"+hostPort, "")),
			blanks:  []string{"before-update", "before-update --yes"},
		},
		{
			name:    "the data of an update cannot return",
			want:    "deployment default/app: RollbackFailed",
			says:    "claim data has lost the volume",
			prepare: applying(withData("image: good", "")),
			cause:   losingSnapshot,
		},
	}
}
