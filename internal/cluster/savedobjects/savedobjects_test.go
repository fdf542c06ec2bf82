package savedobjects

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
)

func yamlAsJSON(t *testing.T, text string) []byte {
	t.Helper()
	b, err := yaml.YAMLToJSON([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestWhichObjectsAreRestored(t *testing.T) {
	const controlled = "metadata: {ownerReferences: [{kind: Pod, controller: true}]}"
	const pod, job = "apiVersion: v1, kind: Pod, ", "apiVersion: batch/v1, kind: Job, "
	const claim, secret = "apiVersion: v1, kind: PersistentVolumeClaim, ", "apiVersion: v1, kind: Secret, "
	for _, tt := range []struct {
		name, inBackup string
		// restored is empty for an object that is left out.
		restored string
	}{
		{"an Event", "apiVersion: v1, kind: Event", ""},
		{"a controller's pod", pod + controlled, ""},
		{"a finished pod", pod + "status: {phase: Succeeded}", ""},
		{"a bare pod", pod + "spec: {nodeName: n1, priority: 1, hostname: a}, status: {phase: Running}",
			pod + "spec: {hostname: a}"},
		{"a finished Job", job + "status: {succeeded: 1}", ""},
		{"a running Job", job + "spec: {selector: {}}, status: {active: 1}", job + "spec: {}"},
		{"a Job with its own selector", job + "spec: {suspend: true, manualSelector: true, selector: {}}",
			job + "spec: {suspend: true, manualSelector: true, selector: {}}"},
		{"a Gateway's Service",
			"apiVersion: v1, kind: Service, metadata: {namespace: wherry-ingress, annotations: {wherry.dev/gateway: a/b}}", ""},
		{"a Gateway's name in its namespace",
			"apiVersion: v1, kind: Service, metadata: {annotations: {wherry.dev/gateway: a/b}, ownerReferences: [{controller: true}]}", ""},
		{"an operator's Service", "apiVersion: v1, kind: Service, " + controlled, "apiVersion: v1, kind: Service, metadata: {}"},
		{"an order for a certificate", "apiVersion: acme.cert-manager.io/v1, kind: Order", ""},
		{"another operator's Order", "apiVersion: example.com/v1, kind: Order", "apiVersion: example.com/v1, kind: Order"},
		{"a challenge's Service", `apiVersion: v1, kind: Service,
			metadata: {labels: {acme.cert-manager.io/http01-solver: "true"}, ownerReferences: [{controller: true}]}`, ""},
		{"a snapshot, which would be taken anew", "apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshot", ""},
		{"an ephemeral claim", claim + controlled, ""},
		{"a pod's ResourceClaim", "apiVersion: resource.k8s.io/v1, kind: ResourceClaim, " + controlled, ""},
		{"a claim", claim + `metadata: {uid: a, annotations: {pv.kubernetes.io/bind-completed: "yes", own: a}},
			spec: {volumeName: pv, dataSource: {}}`, claim + "metadata: {annotations: {own: a}}, spec: {dataSource: {}}"},
		{"the owners of fields", secret + "metadata: {managedFields: [{manager: flux}, {manager: a, subresource: status}]}",
			secret + "metadata: {managedFields: [{manager: flux}]}"},
		{"a deleted Secret", secret + `metadata: {deletionTimestamp: "2030-01-01T00:00:00Z"}`, ""},
		{"an operator's Secret", secret + controlled + ", data: {a: b}", secret + "metadata: {}, data: {a: b}"},
		{"a token", secret + "type: kubernetes.io/service-account-token, data: {a: b}",
			secret + "type: kubernetes.io/service-account-token"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			read := func(text string) *unstructured.Unstructured {
				o := &unstructured.Unstructured{}
				if err := o.UnmarshalJSON(yamlAsJSON(t, "{"+text+"}")); err != nil {
					t.Fatal(err)
				}
				return o
			}
			got := read(tt.inBackup)
			if derived(got) != (tt.restored == "") {
				t.Fatalf("derived(%s) = %v", tt.inBackup, derived(got))
			}
			if tt.restored == "" {
				return
			}
			unbind(got)
			if diff := cmp.Diff(read(tt.restored), got); diff != "" {
				t.Errorf("restored object (-want +got):\n%s", diff)
			}
		})
	}
}

func TestClaimsOfAStatefulSet(t *testing.T) {
	set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: "db"}}
	set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{{ObjectMeta: metav1.ObjectMeta{Name: "data"}}}
	for claim, want := range map[string]bool{"data-db-0": true, "data-db-12": true, "data-db-old-0": false, "data": false} {
		if got := Uses(set, claim); got != want {
			t.Errorf("uses claim %s: got %v, want %v", claim, got, want)
		}
	}
}

func parse[T any](t *testing.T, text string) *T {
	t.Helper()
	obj := new(T)
	if err := yaml.UnmarshalStrict([]byte("{"+text+"}"), obj); err != nil {
		t.Fatal(err)
	}
	return obj
}

func selected(t *testing.T, obj api.Object) Object {
	t.Helper()
	all, err := Select(kinds.Table(), []api.Object{obj})
	if err != nil {
		t.Fatal(err)
	}
	return all[0]
}

func TestCompleted(t *testing.T) {
	const former = "labels: {a: former, b: former}, managedFields: [{manager: flux}, {manager: controller, operation: Apply}]"
	const token = "automountServiceAccountToken: "
	saved := selected(t, parse[corev1.ServiceAccount](t, token+"false, metadata: {uid: former, "+former+"}"))
	for _, tt := range []struct{ name, present, want string }{
		{
			"a new account gets the missing fields and their managers",
			"metadata: {labels: {a: new}, managedFields: [{manager: controller}]}",
			token + "false, metadata: {labels: {a: new, b: former}, managedFields: [{manager: controller}, {manager: flux}]}",
		},
		{"its own values stay", token + "true, metadata: {" + former + "}", ""},
		{"the account has survived", "metadata: {uid: former}", ""},
	} {
		var want api.Object
		if tt.want != "" {
			want = parse[corev1.ServiceAccount](t, tt.want)
		}
		got, err := saved.Completed(parse[corev1.ServiceAccount](t, tt.present))
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%s: %v (-want +got):\n%s", tt.name, err, diff)
		}
	}
}

func TestOwned(t *testing.T) {
	const owned = "metadata: {ownerReferences: [{uid: former}, {uid: unknown}]}"
	uids := map[types.UID]types.UID{"former": "new"}
	got := selected(t, parse[corev1.Secret](t, owned)).Owned(&corev1.Secret{}, uids)
	if diff := cmp.Diff([]metav1.OwnerReference{{UID: "new"}}, got.GetOwnerReferences()); diff != "" {
		t.Errorf("the owners of a Secret (-want +got):\n%s", diff)
	}
	if got := selected(t, parse[corev1.PersistentVolumeClaim](t, owned)).Owned(&corev1.PersistentVolumeClaim{}, uids); got != nil {
		t.Errorf("a claim gets the owners %v", got.GetOwnerReferences())
	}
}
