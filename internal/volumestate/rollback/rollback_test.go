package rollback

import (
	"fmt"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
)

func parse[T any](t *testing.T, text string) *T {
	t.Helper()
	var obj T
	if err := yaml.UnmarshalStrict([]byte(text), &obj); err != nil {
		t.Fatal(err)
	}
	return &obj
}

// cluster has the local claim data, and the claim media on other storage.
func cluster(t *testing.T) Lookup {
	objects := map[string]api.Object{}
	for name, source := range map[string]string{"data": "local.wherry.dev", "media": "nfs.example.com"} {
		objects[name] = parse[corev1.PersistentVolumeClaim](t, fmt.Sprintf("{metadata: {uid: %s}, spec: {volumeName: pv-%[1]s}}", name))
		objects["pv-"+name] = parse[corev1.PersistentVolume](t, fmt.Sprintf(`{spec: {claimRef: {uid: %s}, csi: {driver: %s}, nodeAffinity:
{required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [n1]}]}]}}}}`, name, source))
	}
	return func(key api.Key) api.Object { return objects[key.Name] }
}

func TestUnprotected(t *testing.T) {
	const (
		probe = "readinessProbe: {tcpSocket: {port: 80}}"
		mount = probe + ", volumeMounts: [{name: v, mountPath: /v}]"
		local = "persistentVolumeClaim: {claimName: data}"
	)
	tests := []struct {
		name, mode, container, volume, service string
		set                                    bool
		want                                   string
	}{
		{name: "a local claim", mode: "data", container: mount, volume: local},
		{name: "no data", mode: "true", container: mount, volume: "emptyDir: {}"},
		{name: "no annotation", container: mount, volume: "emptyDir: {}", want: "lacks the annotation"},
		{name: "no probe", mode: "data", volume: local, want: "no readiness probe"},
		{name: "a claim without data in the annotation", mode: "true", container: mount, volume: local, want: "writes data"},
		{name: "a read-only claim", mode: "true", container: mount, volume: "persistentVolumeClaim: {claimName: data, readOnly: true}"},
		{name: "another class", mode: "data", container: mount, volume: "persistentVolumeClaim: {claimName: media}",
			want: "claim media is not"},
		{name: "another class, mounted read-only", mode: "data", volume: "persistentVolumeClaim: {claimName: media}",
			container: probe + ", volumeMounts: [{name: v, mountPath: /v, readOnly: true}]"},
		{name: "a host path", mode: "data", container: mount, volume: "hostPath: {path: /dev/../srv}", want: "volume v is no claim"},
		{name: "a device", mode: "data", container: mount, volume: "hostPath: {path: /dev/dri}"},
		{name: "NFS", mode: "data", container: mount, volume: "nfs: {server: nas, path: /}", want: "volume v is no claim"},
		{name: "a host port", mode: "data", container: mount + ", ports: [{containerPort: 80, hostPort: 80}]", volume: local,
			want: "ports"},
		{name: "unready addresses", mode: "data", container: mount, volume: local, service: "app: web", want: "the Service s"},
		{name: "unready addresses of other pods", mode: "data", container: mount, volume: local, service: "app: db"},
		{name: "a shared claim", set: true, mode: "data", container: mount, volume: local, want: "all pods write to claim data"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			manifest := fmt.Sprintf(`{metadata: {name: web, annotations: {%s: %q, %s: '{"data":true,"current":"web-1"}'}}, spec: {replicas: 2,
template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, %s}], volumes: [{name: v, %s}]}}}}`,
				podspec.AutoRollback, tt.mode, RecordAnnotation, tt.container, tt.volume)
			w, _ := Of(parse[appsv1.Deployment](t, manifest))
			if tt.set {
				w, _ = Of(parse[appsv1.StatefulSet](t, manifest))
			}
			service := parse[corev1.Service](t, "{metadata: {name: s}, spec: {publishNotReadyAddresses: true, selector: {"+tt.service+"}}}")
			got := w.Unprotected(cluster(t), []*corev1.Service{service})
			if !strings.Contains(got, tt.want) || tt.want == "" && got != "" {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}

func TestRollout(t *testing.T) {
	const (
		done     = "replicas: 1, updatedReplicas: 1, availableReplicas: 1"
		timedOut = "conditions: [{type: Progressing, reason: ProgressDeadlineExceeded}]"
	)
	update := func(u Update) Record { return Record{Data: true, Current: "a", Update: &u} }
	idle := Record{Data: true, Current: "a", Pinned: true}
	tests := []struct {
		name, status, rolledBack string
		record                   Record
		want                     Rollout
	}{
		{name: "no record yet", status: done, want: InProgress},
		{name: "idle", status: done, record: idle, want: Complete},
		{name: "the status is old", status: done + ", observedGeneration: -1", record: idle, want: InProgress},
		{name: "the pods start", record: idle, want: InProgress},
		{name: "the first revision fails", status: timedOut, record: Record{Data: true}, want: Failed},
		{name: "the restored revision fails", status: timedOut, rolledBack: "b a", record: Record{Current: "a"}, want: Failed},
		{name: "an earlier rollback", status: done, rolledBack: "b a", record: update(Update{Phase: Stopping}), want: InProgress},
		{name: "on the way back", status: timedOut, record: update(Update{Phase: Aborting, Overdue: true}), want: InProgress},
		{name: "no way back", status: timedOut, record: update(Update{Phase: Running, Overdue: true}), want: Failed},
		{name: "the revert fails", record: update(Update{Phase: Reverting, Problem: "no space"}), want: Failed},
		{name: "no snapshot", record: Record{Data: true, Current: "a", Delay: &Delay{}}, want: Failed},
		{name: "rolled back", status: done, rolledBack: "b a", record: idle, want: RolledBack},
		{name: "rolled back twice", status: timedOut, rolledBack: "b a", want: RolledBack,
			record: Record{Data: true, Current: "a", Failure: &Failure{Final: true, Applied: true}}},
	}
	for _, tt := range tests {
		d := parse[appsv1.Deployment](t, "{status: {"+tt.status+"}}")
		d.Annotations = map[string]string{podspec.AutoRollback: "data", podspec.RolledBack: tt.rolledBack}
		if !tt.record.Data && tt.record.Current != "" {
			d.Annotations[podspec.AutoRollback] = "true"
		}
		d.Annotations[RecordAnnotation] = tt.record.String()
		if w, _ := Of(d); w.Rollout() != tt.want {
			t.Errorf("%s: got %s, want %s", tt.name, w.Rollout(), tt.want)
		}
	}
}

func TestRuns(t *testing.T) {
	for phase, want := range map[Phase]string{
		Stopping: "old,,new", Snapshotting: "old,,new", Running: "old,old,new", Aborting: "old,old,", Reverting: "old,old,",
	} {
		r := Record{Data: true, Current: "old", Update: &Update{From: "old", To: "new", Phase: phase, Ordinal: 1, Started: []int{2}}}
		if got := strings.Join([]string{r.Runs(0), r.Runs(1), r.Runs(2)}, ","); got != want {
			t.Errorf("%s: the ordinals run %q, want %q", phase, got, want)
		}
	}
}

func TestDowngrades(t *testing.T) {
	template := func(text string) *corev1.PodTemplateSpec {
		f := strings.Fields(text)
		const manifest = "{metadata: {annotations: {%s: %s}}, spec: {containers: [{image: %s, args: [%s]}]}}"
		return parse[corev1.PodTemplateSpec](t, fmt.Sprintf(manifest, podspec.ConfigHash, f[2], f[0], f[1]))
	}
	for _, tt := range []struct {
		running, wanted string
		want            bool
	}{
		{"v2 a h1", "v1 a h1", true},
		{"v2 a h1", "v1 a h2", true},
		{"v2 a h1", "v1 b h1", true},
		{"v1 b h1", "v1 a h2", true},
		{"v1 b h1", "v1 c h1", false},
		{"v2 a h1", "v3 a h1", false},
		{"v1 a h2", "v1 a h1", false},
	} {
		if got := Downgrades(template(tt.running), template(tt.wanted), template("v1 a h1")); got != tt.want {
			t.Errorf("from %q to %q: got %v, want %v", tt.running, tt.wanted, got, tt.want)
		}
	}
}

// A tenant's template may have thousands of volumes and containers, and the leader reads it for each ordinal.
func TestWritesReadsTheContainersOnce(t *testing.T) {
	const volumes = 2000
	d := &appsv1.Deployment{}
	d.Spec.Template.Spec.Containers = []corev1.Container{{Name: "c"}}
	for i := range volumes {
		d.Spec.Template.Spec.Volumes = append(d.Spec.Template.Spec.Volumes, corev1.Volume{Name: fmt.Sprint("v", i)})
	}
	w, _ := Of(d)
	allocations := testing.AllocsPerRun(1, func() {
		if names, err := w.Writes(w.Template, 0); len(names) > 0 || err != nil {
			t.Errorf("got %v, %v", names, err)
		}
	})
	if allocations >= volumes {
		t.Errorf("%v allocations for %d volumes", allocations, volumes)
	}
}

// A StatefulSet may have two billion replicas, and the record would list each ordinal.
func TestUndoOfTooManyPodsIsRefused(t *testing.T) {
	w, _ := Of(parse[appsv1.StatefulSet](t, "{spec: {replicas: 1000}}"))
	err := w.checkReopen(Record{Data: true, Current: "n", Last: &Update{From: "o", To: "n"}}, cluster(t))
	if err == nil || !strings.Contains(err.Error(), "at most 100 pods") {
		t.Errorf("got %v", err)
	}
}
