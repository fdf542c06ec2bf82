package cli

import (
	"context"
	"encoding/json"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/dynamic"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// fakeBackups has a backup from n1 of each claim but "scratch", and the objects of a namespace.
type fakeBackups struct {
	wherryv1.BackupsClient
	bytes   int64
	objects []*wherryv1.ReadNamespaceResponse
}

func (fakeBackups) ListBackups(
	context.Context, *wherryv1.ListBackupsRequest, ...grpc.CallOption,
) (*wherryv1.ListBackupsResponse, error) {
	return &wherryv1.ListBackupsResponse{}, nil
}

func (s fakeBackups) FindBackup(
	_ context.Context, r *wherryv1.FindBackupRequest, _ ...grpc.CallOption,
) (*wherryv1.FindBackupResponse, error) {
	if r.GetClaim() == "scratch" {
		return nil, apierr.New(apierr.ErrNotFound, "there is no backup")
	}
	claim, _ := boundClaim()
	claim.Name = r.GetClaim()
	claim.Annotations = nil
	claim.Labels = map[string]string{"app": "db"}
	text, err := json.Marshal(claim)
	generation := &wherryv1.BackupGeneration{Id: "0123abcd", SizeBytes: s.bytes}
	return &wherryv1.FindBackupResponse{Series: "series", Generation: generation, Node: "n1", ClaimJson: string(text)}, err
}

func (s fakeBackups) ReadNamespace(
	context.Context, *wherryv1.ReadNamespaceRequest, ...grpc.CallOption,
) (grpc.ServerStreamingClient[wherryv1.ReadNamespaceResponse], error) {
	return &objectStream{left: s.objects}, nil
}

type objectStream struct {
	grpc.ClientStream
	left []*wherryv1.ReadNamespaceResponse
}

func (s *objectStream) Recv() (*wherryv1.ReadNamespaceResponse, error) {
	if len(s.left) == 0 {
		return nil, io.EOF
	}
	next := s.left[0]
	s.left = s.left[1:]
	return next, nil
}

func TestRestoreClaim(t *testing.T) {
	lostData := answers{dataPath: apierr.NotFound("persistentvolumes", "pvc-b")}
	down := answers{dataPath: apierr.Unavailable("node n1 is not connected")}
	for _, tt := range []struct {
		name    string
		cluster []answers
		flags   restoreFlags
		bytes   int64
		write   string
		printed string
		err     string
	}{
		{name: "over data", cluster: []answers{withData()},
			write: "PUT volume: Restore on n1, Restoring", printed: "in the trash, as data-replaced"},
		{name: "with eviction", cluster: []answers{withData(), inUse(true)}, flags: restoreFlags{evict: true},
			write: "PUT volume: Restore on n1, Evicting"},
		{name: "pods that wait for lost data stay", cluster: []answers{withData(), inUse(false), lostData},
			flags: restoreFlags{evict: true}, write: "PUT volume: Restore on n1, Restoring"},
		{name: "a lost node", cluster: []answers{withData(), lostNode()}, write: "PUT volume: Restore on n2, Restoring"},
		{name: "a deleted claim returns to its node", write: "POST volume: Restore on n1, Claiming",
			printed: "claim default/data on node n1: restored backup 0123abcd"},
		{name: "a deleted claim on a given node", flags: restoreFlags{node: "n2"},
			write: "POST volume: Restore on n2, Claiming"},

		{name: "in use", cluster: []answers{withData(), inUse(true)}, err: "in use by db-0"},
		{name: "a bare pod", cluster: []answers{withData(), inUse(false)}, flags: restoreFlags{evict: true},
			err: "has no controller"},
		{name: "too small", cluster: []answers{withData()}, bytes: 33 << 20, err: "claim data has 32Mi"},
		{name: "a node that is only down", cluster: []answers{withData(), down}, err: "cluster nodes remove n1"},
		{name: "another node than the data's", cluster: []answers{withData()}, flags: restoreFlags{node: "n2"},
			err: "leave out --node"},
		{name: "during a move", cluster: []answers{withData(), during(claims.Move, "n2")}, err: "is being moved"},
		{name: "during an import", cluster: []answers{withData(), during(claims.Import, "n1")}, err: "is being imported"},
		{name: "the volume of another claim", cluster: []answers{withData(), forged()}, err: "not bound to it"},
		{name: "retained data of another namespace", cluster: []answers{withoutVolume("victim", 0)},
			err: "data of another namespace"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v, api, printed := fakeVolumes(t, tt.cluster...)
			err := newRestorer(v, fakeBackups{bytes: tt.bytes}, tt.flags).restoreClaim(t.Context(), "data")
			wantError(t, err, tt.err)
			wantPrinted(t, printed, tt.printed)
			if tt.err != "" {
				api.wantWrites(t)
				return
			}
			api.wantWrites(t, tt.write)
			if got := claims.TransferOf(api.request(t)); got.Series != "series" || got.Snapshot != "0123abcd" {
				t.Errorf("request %+v, want snapshot 0123abcd of series", got)
			}
		})
	}
}

func TestRestoreAsCopyLeavesTheOriginalAlone(t *testing.T) {
	v, api, _ := fakeVolumes(t, withData(), inUse(true))
	wantError(t, newRestorer(v, fakeBackups{}, restoreFlags{as: "old"}).restoreClaim(t.Context(), "data"), "")
	api.wantWrites(t, "POST volume: Restore on n1, Claiming")
	pv := api.request(t)
	if labels := claims.TransferOf(pv).Claim.Labels; pv.Name == "pvc-b" || pv.Spec.ClaimRef.Name != "old" || len(labels) > 0 {
		t.Errorf("volume %s for claim %s with the labels %v, want a new volume for old, without labels",
			pv.Name, pv.Spec.ClaimRef.Name, labels)
	}
}

func TestEndOfRestore(t *testing.T) {
	type volume = corev1.PersistentVolume
	for _, tt := range []struct {
		name       string
		controller func(*volume) *volume
		err        string
	}{
		{"given up", func(pv *volume) *volume { return claims.GiveUp(pv, "a pack is damaged") },
			"claim data keeps its present data: the restore has failed: a pack is damaged"},
		{"cancelled by hand", func(pv *volume) *volume {
			pv = pv.DeepCopy()
			delete(pv.Annotations, claims.TransferAnnotation)
			return pv
		}, "was cancelled"},
		{"replaced by a restore that succeeds", func(pv *volume) *volume {
			pv, _ = claims.Begin(pv, "n1", claims.Transfer{Kind: claims.Restore})
			return claims.Advance(pv)
		}, "another has replaced it"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v, api, printed := fakeVolumes(t, withData())
			api.controller = tt.controller
			wantError(t, newRestorer(v, fakeBackups{}, restoreFlags{}).restoreClaim(t.Context(), "data"), tt.err)
			if strings.Contains(printed.String(), "restored") {
				t.Errorf("printed %q, want no success", printed)
			}
		})
	}
}

// interrupter interrupts the command when it prints a problem.
type interrupter struct {
	strings.Builder
	cancel context.CancelFunc
}

func (i *interrupter) Write(p []byte) (int, error) {
	if strings.Contains(string(p), "trying again") {
		i.cancel()
	}
	return i.Builder.Write(p)
}

func TestInterruptedRestoreUndoesNothing(t *testing.T) {
	v, api, _ := fakeVolumes(t, withData())
	api.controller = func(pv *corev1.PersistentVolume) *corev1.PersistentVolume { return claims.Delay(pv, "no disk") }
	ctx, cancel := context.WithCancel(t.Context())
	printed := &interrupter{cancel: cancel}
	v.errOut = printed
	err := newRestorer(v, fakeBackups{}, restoreFlags{}).restoreClaim(ctx, "data")
	wantError(t, err, "the restore of claim data continues without this command")
	wantPrinted(t, &printed.Builder, "no disk; trying again")
	api.wantWrites(t, "PUT volume: Restore on n1, Restoring")
}

func TestRestoreFlags(t *testing.T) {
	now := time.Date(2030, 1, 2, 12, 0, 0, 0, time.UTC)
	for _, tt := range []struct {
		name, at string
		forClaim bool
		want     restoreFlags
		fails    bool
	}{
		{name: "the newest", forClaim: true},
		{name: "an ID", at: "0123abcd", forClaim: true, want: restoreFlags{from: []string{"0123abcd"}}},
		{name: "an age", at: "36h", forClaim: true, want: restoreFlags{at: "2030-01-01T00:00:00Z"}},
		{name: "a namespace has no ID", at: "0123abcd", fails: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got, err := restoreFlags{at: tt.at}.parse(tt.forClaim, now)
			if (err != nil) != tt.fails || err == nil && got.String() != tt.want.String() {
				t.Errorf("--at %q: %+v, %v; want %+v, failure: %v", tt.at, got, err, tt.want, tt.fails)
			}
		})
	}
}

func yamlAsJSON(t *testing.T, text string) []byte {
	t.Helper()
	b, err := yaml.YAMLToJSON([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// backupsWithNamespace returns backups with the namespace default, whose objects come in an unfavourable order.
func backupsWithNamespace(t *testing.T) fakeBackups {
	var s fakeBackups
	add := func(apiVersion, kind, name, more string) {
		namespace := "default"
		if kind == "Namespace" {
			namespace = `""`
		}
		s.objects = append(s.objects, &wherryv1.ReadNamespaceResponse{
			Resource: strings.ToLower(kind) + "s",
			ObjectJson: jsonText(t, "{apiVersion: "+apiVersion+", kind: "+kind+", metadata: {namespace: "+namespace+
				", name: "+name+", uid: former-"+name+", "+more+"}}"),
		})
	}
	add("v1", "Namespace", "default", "")
	add("v1", "ResourceQuota", "quota", "")
	add("apps/v1", "StatefulSet", "db", "")
	add("v1", "Pod", "db-0", "ownerReferences: [{uid: former-db, controller: true}]")
	add("v1", "PersistentVolumeClaim", "data", "")
	add("v1", "PersistentVolumeClaim", "scratch", "")
	add("v1", "Secret", "login", "ownerReferences: [{uid: former-db}, {uid: former-unknown}]")
	s.objects = append(s.objects, &wherryv1.ReadNamespaceResponse{Resource: "widgets"},
		&wherryv1.ReadNamespaceResponse{Resource: "quotausage.internal.wherry"})
	return s
}

func TestRestoreNamespace(t *testing.T) {
	v, api, printed := fakeVolumes(t)
	api.controller = func(pv *corev1.PersistentVolume) *corev1.PersistentVolume { // under the lock of api
		api.answers[claimPath] = json.RawMessage(`{"apiVersion": "v1", "kind": "PersistentVolumeClaim"}`)
		return completeTransfer(pv)
	}
	r := newRestorer(v, backupsWithNamespace(t), restoreFlags{})
	wantError(t, r.restoreNamespace(t.Context(), dynamic.NewForConfigOrDie(api.config)), "")
	api.wantWrites(t, "POST Namespace", "POST volume: Restore on n1, Claiming", "POST Secret",
		"POST PersistentVolumeClaim", "POST StatefulSet", "POST ResourceQuota", "PATCH login")
	owners := `{"metadata":{"ownerReferences":[{"apiVersion":"","kind":"","name":"","uid":"new-db"}]}}`
	if diff := cmp.Diff([]string{owners}, api.patches); diff != "" {
		t.Errorf("patches (-want +got):\n%s", diff)
	}
	wantPrinted(t, printed, "claim scratch has no backup")
	wantPrinted(t, printed, "widgets are left out")
	if strings.Contains(printed.String(), "quotausage") {
		t.Errorf("printed %q, want no word about the cluster's own records", printed)
	}
	wantPrinted(t, printed, "claim default/data on node n1: restored")
}

func TestRefusedNamespaceChangesNothing(t *testing.T) {
	v, api, _ := fakeVolumes(t, withData(), inUse(true))
	r := newRestorer(v, backupsWithNamespace(t), restoreFlags{})
	wantError(t, r.restoreNamespace(t.Context(), dynamic.NewForConfigOrDie(api.config)), "nothing was changed")
	api.wantWrites(t)
}

// twoClaimsInUse returns a cluster in which the pod db-0 uses the claim data and the pod db-1 the claim logs,
// and backups of both.
func twoClaimsInUse(t *testing.T) (answers, fakeBackups) {
	claim, pv := boundClaim()
	claim.Name = "logs"
	claim.Spec.VolumeName = "pvc-c"
	pv.Name = "pvc-c"
	pv.Spec.CSI.VolumeHandle = "pvc-c"
	pv.Spec.ClaimRef.Name = "logs"
	cluster := inUse(true)
	pods := cluster[podsPath].(corev1.PodList)
	second := pods.Items[0].DeepCopy()
	second.Name = "db-1"
	second.Spec.Volumes[0].PersistentVolumeClaim.ClaimName = "logs"
	pods.Items = append(pods.Items, *second)
	cluster[podsPath] = pods
	cluster[claimsPath+"/logs"] = claim
	cluster["persistentvolumes/pvc-c"] = pv
	cluster["nodes/n1/proxy/volumes/pvc-c"] = cluster[dataPath]
	backups := backupsWithNamespace(t)
	backups.objects = append(backups.objects, &wherryv1.ReadNamespaceResponse{
		Resource:   claimsResource,
		ObjectJson: jsonText(t, "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {namespace: default, name: logs}}"),
	})
	return cluster, backups
}

func TestRefusedEvictionInNamespace(t *testing.T) {
	const requested = "PUT volume: Restore on n1, Evicting"
	refusal := answers{"POST " + podsPath + "/db-1/eviction": apierr.New(apierr.ErrForbidden, "no budget")}
	for _, tt := range []struct {
		name   string
		dryRun answers
		// first is what the cluster does with the restore of the claim data.
		first  func(*corev1.PersistentVolume) *corev1.PersistentVolume
		err    string
		writes []string
	}{
		{name: "the dry run foresees it", dryRun: refusal, first: claims.Advance, err: "no budget; nothing was changed"},
		{name: "the other claim is withdrawn", first: claims.Advance, err: "claim logs failed: no budget",
			writes: []string{"POST Namespace", requested, requested, "PUT volume: Restore on n1, Failed"}},
		{name: "the other claim has been restored", first: completeTransfer, err: "claim data: it has ended",
			writes: []string{"POST Namespace", requested, requested}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			cluster, backups := twoClaimsInUse(t)
			v, api, _ := fakeVolumes(t, withData(), cluster, tt.dryRun)
			api.controller = func(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
				if pv.Name == "pvc-c" {
					return claims.GiveUp(pv, "no budget")
				}
				return tt.first(pv)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			r := newRestorer(v, backups, restoreFlags{evict: true})
			wantError(t, r.restoreNamespace(ctx, dynamic.NewForConfigOrDie(api.config)), tt.err)
			api.wantWrites(t, tt.writes...)
		})
	}
}

func TestNoWorkloadBeforeItsClaim(t *testing.T) {
	v, api, _ := fakeVolumes(t)
	api.controller = func(pv *corev1.PersistentVolume) *corev1.PersistentVolume { return claims.GiveUp(pv, "exceeded quota") }
	r := newRestorer(v, backupsWithNamespace(t), restoreFlags{})
	wantError(t, r.restoreNamespace(t.Context(), dynamic.NewForConfigOrDie(api.config)), "exceeded quota")
	api.wantWrites(t, "POST Namespace", "POST volume: Restore on n1, Claiming")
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
