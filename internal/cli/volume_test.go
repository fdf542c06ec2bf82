package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"strings"
	"sync"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Paths below /api/v1/.
const (
	claimsPath = "namespaces/default/persistentvolumeclaims"
	claimPath  = claimsPath + "/data"
	podsPath   = "namespaces/default/pods"
	volumePath = "persistentvolumes/pvc-b"
	dataPath   = "nodes/n1/proxy/volumes/pvc-b"
	trashPath  = "nodes/n1/proxy/deletedvolumes"
)

// answers has the objects or errors for GET requests by path, and the errors for other requests by method
// and path.
type answers map[string]any

// fakeAPI stands in for the API and the nodes behind it. It stores what is written, and logs the writes.
type fakeAPI struct {
	config *rest.Config
	// controller changes a volume that has been written. The default completes all steps but an upload.
	controller func(*corev1.PersistentVolume) *corev1.PersistentVolume

	mu      sync.Mutex
	answers answers
	writes  []string
	// requests has the volumes as they were written, and patches the bodies of patches.
	requests []*corev1.PersistentVolume
	patches  []string
}

func completeTransfer(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
	for t := claims.TransferOf(pv); t.Active(); t = claims.TransferOf(pv) {
		if t.State == claims.Receiving || t.State == claims.Removing {
			break
		}
		pv = claims.Advance(pv)
	}
	return pv
}

func (f *fakeAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	answer := f.answer(r, body)
	w.Header().Set("Content-Type", "application/json")
	if err, ok := answer.(error); ok {
		status := apierr.StatusOf(err)
		w.WriteHeader(int(status.Code))
		answer = status
	}
	_ = json.NewEncoder(w).Encode(answer)
}

func (f *fakeAPI) answer(r *http.Request, body []byte) any {
	f.mu.Lock()
	defer f.mu.Unlock()
	at := strings.TrimPrefix(r.URL.Path, "/api/v1/")
	if pods, ok := f.answers[strings.Replace(at, "/volumefiles/", "/volumes/", 1)].(*stoppingPods); ok && pods.looks > 0 {
		pods.looks--
		return apierr.Conflict("persistentvolumes", path.Base(at), nil)
	}
	if r.Method == http.MethodGet {
		if answer, ok := f.answers[at]; ok {
			return answer
		}
		return apierr.NotFound("persistentvolumes", path.Base(at))
	}
	if refusal, ok := f.answers[r.Method+" "+at]; ok {
		return refusal
	}
	if r.URL.Query().Has("dryRun") || strings.Contains(string(body), `"dryRun":["All"]`) {
		return json.RawMessage(body)
	}
	switch {
	case strings.HasPrefix(at, "persistentvolumes"):
		return f.writeVolume(r.Method, body)
	case strings.Contains(at, "/volumefiles/") && !f.receives(path.Base(at), r.URL.Query().Get("transfer")):
		return apierr.BadRequest("the volume is not waiting for this upload")
	case strings.HasPrefix(at, "nodes/"):
		f.writes = append(f.writes, r.Method+" "+strings.Split(at, "/")[3])
		if r.Method == http.MethodDelete {
			f.writes[len(f.writes)-1] += "/" + path.Base(at)
		}
		return struct{}{}
	case r.Method == http.MethodPatch:
		f.writes = append(f.writes, "PATCH "+path.Base(at))
		f.patches = append(f.patches, string(body))
		return f.answers[at]
	}
	object := &unstructured.Unstructured{}
	if err := object.UnmarshalJSON(body); err != nil {
		return err
	}
	object.SetUID(types.UID("new-" + object.GetName()))
	f.writes = append(f.writes, r.Method+" "+object.GetKind())
	f.answers[at+"/"+object.GetName()] = object
	return object
}

func (f *fakeAPI) receives(volume, transfer string) bool {
	pv, ok := f.answers["persistentvolumes/"+volume].(*corev1.PersistentVolume)
	return ok && claims.TransferOf(pv).Receives(transfer)
}

func (f *fakeAPI) writeVolume(method string, body []byte) any {
	pv := &corev1.PersistentVolume{}
	if err := json.Unmarshal(body, pv); err != nil {
		return err
	}
	pv.UID = cmp.Or(pv.UID, "new")
	t := claims.TransferOf(pv)
	f.writes = append(f.writes, fmt.Sprintf("%s volume: %s on %s, %s", method, t.Kind, claims.LocalNode(pv), t.State))
	f.requests = append(f.requests, pv)
	f.answers["persistentvolumes/"+pv.Name] = f.controller(pv)
	return pv
}

func (f *fakeAPI) wantWrites(t *testing.T, want ...string) {
	t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if diff := gocmp.Diff(want, f.writes); diff != "" {
		t.Errorf("writes (-want +got):\n%s", diff)
	}
}

// request returns the first volume that was written.
func (f *fakeAPI) request(t *testing.T) *corev1.PersistentVolume {
	t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.requests) == 0 {
		t.Fatal("no volume was written")
	}
	return f.requests[0]
}

func readyNode(name string, mebibytes int) corev1.Node {
	ready := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionTrue}
	return corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{claims.LocalCapacity: fmt.Sprint(mebibytes << 20)}},
		Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{ready}},
	}
}

// fakeVolumes returns a client of a cluster whose nodes n1 and n2 have 100 and 200 MiB for volumes, and
// everything that the client prints. Later answers override earlier ones.
func fakeVolumes(t *testing.T, more ...answers) (*volumes, *fakeAPI, *strings.Builder) {
	t.Helper()
	nodes := []corev1.Node{readyNode("n1", 100), readyNode("n2", 200)}
	api := &fakeAPI{controller: completeTransfer, answers: answers{
		"nodes":                         corev1.NodeList{Items: nodes},
		"nodes/n1":                      nodes[0],
		"nodes/n2":                      nodes[1],
		"nodes/n2/proxy/deletedvolumes": struct{}{},
		"persistentvolumes":             struct{}{},
		trashPath:                       struct{}{},
		podsPath:                        struct{}{},
		claimsPath:                      struct{}{},
	}}
	for _, a := range more {
		maps.Copy(api.answers, a)
	}
	srv := httptest.NewServer(api)
	t.Cleanup(srv.Close)
	at, err := url.Parse(srv.URL)
	if err != nil {
		t.Fatal(err)
	}
	api.config = &rest.Config{Host: srv.URL, QPS: -1, ContentConfig: rest.ContentConfig{ContentType: "application/json"}}
	printed := &strings.Builder{}
	return &volumes{
		kube:      kubernetes.NewForConfigOrDie(api.config),
		namespace: "default",
		api:       at,
		transport: srv.Client().Transport,
		out:       printed,
		errOut:    printed,
		line:      new(statusLine),
	}, api, printed
}

// boundClaim returns the claim default/data, and its used volume pvc-b of 32 MiB on n1.
func boundClaim() (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume) {
	claim := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{
			Namespace:   "default",
			Name:        "data",
			UID:         "old",
			Annotations: map[string]string{claims.BindCompleted: "yes"},
		},
		Spec: corev1.PersistentVolumeClaimSpec{
			VolumeName: "pvc-b",
			Resources: corev1.VolumeResourceRequirements{
				Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("32Mi")},
			},
		},
	}
	pv := claims.LocalVolume("pvc-b", claim, &storagev1.StorageClass{}, "n1")
	pv.UID = "volume"
	pv.Annotations[claims.HasData] = "true"
	return claim, pv
}

// withData has the claim of boundClaim, with its data on n1.
func withData() answers {
	claim, pv := boundClaim()
	return answers{claimPath: claim, volumePath: pv, dataPath: "data"}
}

// inUse has a pod on n1 that uses the claim.
func inUse(controlled bool) answers {
	source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}
	pod := corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace:       "default",
			Name:            "db-0",
			OwnerReferences: []metav1.OwnerReference{{Controller: &controlled}},
		},
		Spec: corev1.PodSpec{NodeName: "n1", Volumes: []corev1.Volume{{Name: "data", VolumeSource: source}}},
	}
	return answers{
		podsPath: corev1.PodList{Items: []corev1.Pod{pod}},
		dataPath: apierr.Conflict("persistentvolumes", "pvc-b", nil),
	}
}

// during has the volume of boundClaim with an unfinished transfer.
func during(kind claims.TransferKind, node string) answers {
	_, pv := boundClaim()
	pv, _ = claims.Begin(pv, node, claims.Transfer{Kind: kind}) // nothing stands in its way
	return answers{volumePath: pv}
}

// forged has the volume of boundClaim, bound to a claim of another namespace.
func forged() answers {
	_, pv := boundClaim()
	pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "victim", Name: "data", UID: "victim"}
	return answers{volumePath: pv}
}

// withoutVolume has the claim of boundClaim without its volume. Under that volume's name, n1 has data of a
// namespace, as for trashed.
func withoutVolume(namespace string, ago time.Duration) answers {
	claim, _ := boundClaim()
	data := trashed("pvc-b", "other", ago)
	data.Spec.ClaimRef.Namespace = namespace
	cluster := trash(data)
	cluster[claimPath] = claim
	return cluster
}

// withoutTrash has a cluster in which n1 does not keep deleted data.
func withoutTrash() answers {
	node := readyNode("n1", 100)
	node.Annotations[claims.NoTrash] = "its disk is nearly full"
	return answers{"nodes/n1": node}
}

// lostNode has a cluster from which n1 was removed.
func lostNode() answers {
	return answers{
		"nodes":    corev1.NodeList{Items: []corev1.Node{readyNode("n2", 200)}},
		"nodes/n1": apierr.NotFound("nodes", "n1"),
	}
}

// wantError checks that err has the words, or is nil if words is empty.
func wantError(t *testing.T, err error, words string) {
	t.Helper()
	if (err == nil) != (words == "") || err != nil && !strings.Contains(err.Error(), words) {
		t.Errorf("error %v, want %q", err, words)
	}
}

func wantPrinted(t *testing.T, printed *strings.Builder, words string) {
	t.Helper()
	if !strings.Contains(printed.String(), words) {
		t.Errorf("printed %q, want %q", printed, words)
	}
}

func TestVolumeMove(t *testing.T) {
	for _, tt := range []struct {
		name    string
		cluster answers
		to      string
		evict   bool
		err     string
		writes  []string
	}{
		{name: "unused", to: "n2", writes: []string{"PUT volume: Move on n2, Moving"}},
		{name: "evicted", cluster: inUse(true), to: "n2", evict: true, writes: []string{"PUT volume: Move on n2, Evicting"}},
		{name: "cancelled", cluster: during(claims.Move, "n2"), to: "n1", writes: []string{"PUT volume: Move on n1, Done"}},
		{name: "in use", cluster: inUse(true), to: "n2", err: "in use by db-0"},
		{name: "a bare pod", cluster: inUse(false), to: "n2", evict: true, err: "has no controller"},
		{name: "the own node", to: "n1", err: "on node n1 already"},
		{name: "no room", cluster: answers{"nodes/n2": readyNode("n2", 1)}, to: "n2", err: "has only 1Mi free"},
		{name: "during a restore", cluster: during(claims.Restore, "n1"), to: "n2", err: "is being restored"},
		{name: "the volume of another claim", cluster: forged(), to: "n2", err: "not bound to it"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v, api, _ := fakeVolumes(t, withData(), tt.cluster)
			wantError(t, v.move(t.Context(), "data", tt.to, tt.evict, time.Hour), tt.err)
			api.wantWrites(t, tt.writes...)
		})
	}
}

func TestRepeatedMoveFollowsTheFirst(t *testing.T) {
	v, api, _ := fakeVolumes(t, withData(), during(claims.Move, "n2"))
	wantError(t, v.move(t.Context(), "data", "n2", false, time.Millisecond), "`wherry volume move data n1` cancels it")
	api.wantWrites(t)
}

func TestMoveFromALostNode(t *testing.T) {
	v, api, output := fakeVolumes(t, withData(), inUse(true), answers{dataPath: apierr.Unavailable("lost")})
	api.controller = func(pv *corev1.PersistentVolume) *corev1.PersistentVolume { return pv }
	wantError(t, v.move(t.Context(), "data", "n2", true, time.Millisecond), "`wherry volume move data n1 --evict` cancels it")
	if want := "the move waits for node n1"; !strings.Contains(output.String(), want) {
		t.Errorf("output %q, want %q", output, want)
	}
}

func TestVolumeImport(t *testing.T) {
	full := answers{"PUT nodes/n1/proxy/volumefiles/pvc-b": apierr.New(apierr.ErrInvalid, "the files do not fit")}
	quota := answers{"POST " + claimsPath: apierr.Forbidden(claimsResource, "data", errors.New("exceeded quota"))}
	for _, tt := range []struct {
		name    string
		cluster []answers
		size    string
		err     string
		writes  []string
	}{
		{name: "a new claim", size: "32Mi", writes: []string{
			"POST volume: Import on n2, Receiving", "PUT volumefiles", "PUT volume: Import on n2, Claiming"}},
		{name: "over data", cluster: []answers{withData()}, writes: []string{
			"PUT volume: Import on n1, Receiving", "PUT volumefiles", "PUT volume: Import on n1, Done"}},
		{name: "after a killed import", cluster: []answers{withData(), during(claims.Import, "n1")}, writes: []string{
			"PUT volume: Import on n1, Receiving", "PUT volumefiles", "PUT volume: Import on n1, Done"}},
		{name: "a refused upload", cluster: []answers{withData(), full}, err: "do not fit", writes: []string{
			"PUT volume: Import on n1, Receiving", "PUT volume: Import on n1, Failed"}},
		{name: "no size", err: "pass --size"},
		{name: "a refused claim", cluster: []answers{quota}, size: "32Mi", err: "exceeded quota"},
		{name: "in use", cluster: []answers{withData(), inUse(true)}, err: "is in use"},
		{name: "a lost node", cluster: []answers{withData(), lostNode()}, err: "the node of claim data is gone"},
		{name: "during a restore", cluster: []answers{withData(), during(claims.Restore, "n1")}, err: "is being restored"},
		{name: "the volume of another claim", cluster: []answers{withData(), forged()}, err: "not bound to it"},
		{name: "retained data of another namespace", cluster: []answers{withoutVolume("victim", 0)},
			err: "data of another namespace"},
		{name: "the trash of another namespace", cluster: []answers{withoutVolume("victim", time.Hour)},
			err: "data of another namespace"},
		{name: "the own retained data", cluster: []answers{withoutVolume("default", 0)}, writes: []string{
			"POST volume: Import on n2, Receiving", "PUT volumefiles", "PUT volume: Import on n2, Done"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v, api, _ := fakeVolumes(t, tt.cluster...)
			to, err := v.importTarget(t.Context(), "data", resource.MustParse(cmp.Or(tt.size, "0")), "", false)
			if err == nil {
				err = v.upload(t.Context(), to, strings.NewReader("archive"))
			}
			wantError(t, err, tt.err)
			api.wantWrites(t, tt.writes...)
		})
	}
}

// stoppingPods is the answer of a node whose pods use a volume for a number of further requests.
type stoppingPods struct{ looks int }

// TestImportEvicts checks that the upload begins only when the pods have been evicted and have stopped.
func TestImportEvicts(t *testing.T) {
	refuse := func(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
		return claims.GiveUp(pv, "the budget forbids it")
	}
	for _, tt := range []struct {
		name       string
		controlled bool
		controller func(*corev1.PersistentVolume) *corev1.PersistentVolume
		err        string
		writes     []string
	}{
		{name: "the pods stop", controlled: true, controller: completeTransfer, writes: []string{
			"PUT volume: Import on n1, Evicting", "PUT volumefiles", "PUT volume: Import on n1, Done"}},
		{name: "a refused eviction", controlled: true, controller: refuse, err: "stop the pods of claim data: failed: the budget",
			writes: []string{"PUT volume: Import on n1, Evicting", "PUT volume: Import on n1, Failed"}},
		{name: "a bare pod", err: "has no controller"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v, api, _ := fakeVolumes(t, withData(), inUse(tt.controlled), answers{dataPath: &stoppingPods{looks: 2}})
			api.controller = tt.controller
			to, err := v.importTarget(t.Context(), "data", resource.Quantity{}, "", true)
			if err == nil {
				err = v.upload(t.Context(), to, strings.NewReader("archive"))
			}
			wantError(t, err, tt.err)
			api.wantWrites(t, tt.writes...)
		})
	}
}

// TestImportInterruptedDuringEviction checks that the pods' successors do not wait for an upload that never comes.
func TestImportInterruptedDuringEviction(t *testing.T) {
	v, api, _ := fakeVolumes(t, withData(), inUse(true))
	to, err := v.importTarget(t.Context(), "data", resource.Quantity{}, "", true)
	wantError(t, err, "")
	r, err := v.submit(t.Context(), to, claims.Transfer{Kind: claims.Import, Evict: true})
	wantError(t, err, "")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	v.transport = interrupted{cancel}
	_, failure := v.awaitReceiver(ctx, to, r)
	wantError(t, failure, "stop the pods of claim data")
	wantError(t, v.reportUpload(ctx, r, failure), "")
	api.wantWrites(t, "PUT volume: Import on n1, Evicting", "PUT volume: Import on n1, Failed")
}

// interrupted is an archive, or a transport to the nodes, that interrupts the command when it is used.
type interrupted struct{ cancel context.CancelFunc }

func (i interrupted) RoundTrip(*http.Request) (*http.Response, error) {
	i.cancel()
	return nil, context.Canceled
}

func (i interrupted) Read([]byte) (int, error) {
	i.cancel()
	return 0, context.Canceled
}

func TestInterruptedImportFreesItsClaim(t *testing.T) {
	v, _, _ := fakeVolumes(t, withData())
	to, err := v.importTarget(t.Context(), "data", resource.Quantity{}, "", false)
	wantError(t, err, "")
	ctx, cancel := context.WithCancel(t.Context())
	wantError(t, v.upload(ctx, to, interrupted{cancel}), "canceled")
	pv, err := v.volume(t.Context(), "pvc-b")
	if got := claims.TransferOf(pv).State; err != nil || got != claims.Failed {
		t.Errorf("state %q, error %v; want Failed", got, err)
	}
}

func TestImportForLostVolumeNeverStartsEmpty(t *testing.T) {
	claim, _ := boundClaim()
	v, _, _ := fakeVolumes(t, answers{claimPath: claim})
	to, err := v.importTarget(t.Context(), "data", resource.Quantity{}, "", false)
	if err != nil || to.volume.Annotations[claims.HasData] == "" {
		t.Errorf("volume %v, error %v; want %s", to.volume, err, claims.HasData)
	}
}

func TestRequestForVolumeThatHasMoved(t *testing.T) {
	claim, checked := boundClaim()
	moved := checked.DeepCopy()
	moved.Spec.NodeAffinity = claims.OnHost("n2")
	v, api, _ := fakeVolumes(t, answers{volumePath: moved})
	_, err := v.submit(t.Context(), target{claim: claim, volume: checked, node: "n1"}, claims.Transfer{Kind: claims.Restore})
	wantError(t, err, "has changed meanwhile")
	api.wantWrites(t)
}

// trashed returns the volume of boundClaim under another name, deleted some time ago. With 0, it is retained.
func trashed(name, claim string, ago time.Duration) corev1.PersistentVolume {
	_, pv := boundClaim()
	pv.Name = name
	pv.UID = ""
	pv.Spec.ClaimRef.Name = claim
	if ago > 0 {
		pv.DeletionTimestamp = &metav1.Time{Time: time.Now().Add(-ago)}
	}
	return *pv
}

func trash(list ...corev1.PersistentVolume) answers {
	return answers{trashPath: corev1.PersistentVolumeList{Items: list}}
}

func releasedVolume() answers {
	_, pv := boundClaim()
	pv.Status.Phase = corev1.VolumeReleased
	pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	return answers{"persistentvolumes": corev1.PersistentVolumeList{Items: []corev1.PersistentVolume{*pv}}, volumePath: pv}
}

func TestVolumePurge(t *testing.T) {
	foreign := trashed("foreign", "data", time.Hour)
	foreign.Spec.ClaimRef.Namespace = "other"
	nameless := trashed("nameless", "", time.Hour)
	nameless.Spec.ClaimRef = nil
	all := trash(trashed("one", "data", time.Hour), trashed("two", "logs", time.Hour), trashed("kept", "data", 0),
		foreign, nameless)
	for _, tt := range []struct {
		name      string
		namespace string
		names     []string
		err       string
		deleted   string
	}{
		{name: "a claim", namespace: "default", names: []string{"data"}, deleted: "deletedvolumes/one"},
		{name: "a volume", namespace: "default", names: []string{"nameless"}, deleted: "deletedvolumes/nameless"},
		{name: "a namespace", namespace: "default", deleted: "deletedvolumes/one deletedvolumes/two"},
		{name: "all namespaces",
			deleted: "deletedvolumes/one deletedvolumes/two deletedvolumes/foreign deletedvolumes/nameless"},
		{name: "retained data go to the trash", namespace: "default", names: []string{"kept"}, deleted: "volumes/kept"},
		{name: "a released volume", namespace: "default", names: []string{"pvc-b"}, err: "wherry delete pv pvc-b"},
		{name: "a volume of another namespace", namespace: "default", names: []string{"foreign"}, err: "no node has"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v, api, _ := fakeVolumes(t, all, releasedVolume())
			v.namespace = tt.namespace
			wantError(t, v.purge(t.Context(), tt.names), tt.err)
			var want []string
			for name := range strings.FieldsSeq(tt.deleted) {
				want = append(want, "DELETE "+name)
			}
			api.wantWrites(t, want...)
		})
	}
}

func TestPurgeWithoutDisk(t *testing.T) {
	v, _, _ := fakeVolumes(t, answers{trashPath: apierr.Unavailable("the disk of the volumes is missing")})
	wantError(t, v.purge(t.Context(), []string{"data"}), "may be on node n1")
}

func TestVolumeList(t *testing.T) {
	claim, _ := boundClaim()
	listed := func(a answers) answers {
		return answers{
			claimsPath:          corev1.PersistentVolumeClaimList{Items: []corev1.PersistentVolumeClaim{*claim}},
			"persistentvolumes": map[string]any{"items": []any{a[volumePath]}},
		}
	}
	importFor := func(namespace string) *corev1.PersistentVolume {
		pv := during(claims.Import, "n1")[volumePath].(*corev1.PersistentVolume)
		pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: namespace, Name: "data"}
		return pv
	}
	newClaims := answers{"persistentvolumes": map[string]any{"items": []any{importFor("default"), importFor("other")}}}
	for _, tt := range []struct {
		name         string
		cluster      []answers
		node, status string
	}{
		{"unused", []answers{listed(withData())}, "n1", "unused"},
		{"used", []answers{listed(withData()), inUse(true)}, "n1", "used by db-0"},
		{"moving", []answers{listed(during(claims.Move, "n2"))}, "n2", "moving from n1"},
		{"importing", []answers{listed(during(claims.Import, "n1"))}, "n1", "being imported"},
		{"importing for a new claim", []answers{newClaims}, "n1", "being imported, as a new claim"},
		{"the volume of another claim", []answers{listed(forged())}, "-", "its volume is lost"},
		{"released", []answers{releasedVolume()}, "n1", "retained, volume pvc-b"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v, _, _ := fakeVolumes(t, tt.cluster...)
			got, err := v.list(t.Context())
			wantError(t, err, "")
			want := []volumeRow{{"default", "data", tt.node, "32Mi", tt.status}}
			if diff := gocmp.Diff(want, got, gocmp.AllowUnexported(volumeRow{})); diff != "" {
				t.Errorf("rows (-want +got):\n%s", diff)
			}
		})
	}
}
