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
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// Paths below /api/v1/.
const (
	claimsPath = "namespaces/default/persistentvolumeclaims"
	claimPath  = claimsPath + "/data"
	podsPath   = "namespaces/default/pods"
	appsPath   = "/apis/apps/v1/namespaces/default/"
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

func (f *fakeAPI) nodeAnswer(at string) any {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.answers[at]
}

// Look implements transfers.Nodes.
func (f *fakeAPI) Look(_ context.Context, node, volume string) error {
	switch found := f.nodeAnswer("nodes/" + node + "/proxy/volumes/" + volume).(type) {
	case nil:
		return apierr.NotFound("persistentvolumes", volume)
	case error:
		return found
	}
	return nil
}

// Deleted implements transfers.Nodes.
func (f *fakeAPI) Deleted(_ context.Context, node string) ([]corev1.PersistentVolume, error) {
	found := f.nodeAnswer("nodes/" + node + "/proxy/deletedvolumes")
	list, _ := found.(corev1.PersistentVolumeList)
	err, _ := found.(error)
	return list.DeepCopy().Items, err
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
		appsPath + "deployments":        struct{}{},
		appsPath + "statefulsets":       struct{}{},
		"/apis/batch/v1/namespaces/default/cronjobs": struct{}{},
	}}
	for _, a := range more {
		maps.Copy(api.answers, a)
	}
	srv := httptest.NewServer(api)
	t.Cleanup(srv.Close)
	api.config = &rest.Config{Host: srv.URL, QPS: -1, ContentConfig: rest.ContentConfig{ContentType: "application/json"}}
	printed := &strings.Builder{}
	return &volumes{
		kube:      kubernetes.NewForConfigOrDie(api.config),
		namespace: "default",
		nodes:     api,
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

func TestRequestForVolumeThatHasMoved(t *testing.T) {
	claim, checked := boundClaim()
	moved := checked.DeepCopy()
	moved.Spec.NodeAffinity = claims.OnHost("n2")
	v, api, _ := fakeVolumes(t, answers{volumePath: moved})
	_, err := v.ops().Submit(t.Context(), transfers.Target{Claim: claim, Volume: checked, Node: "n1"},
		claims.Transfer{Kind: claims.Restore})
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

// The claims of a pod whose node is lost are restored one by one.
func TestRestoredClaimsOfAPodMeet(t *testing.T) {
	logs, pv := boundClaim()
	logs.Name = "logs"
	logs.Spec.VolumeName = "pvc-logs"
	pv.Name = "pvc-logs"
	pv.Spec.CSI.VolumeHandle = pv.Name
	pv.Spec.ClaimRef.Name = "logs"
	pods := inUse(true)[podsPath].(corev1.PodList)
	source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "logs"}}
	pods.Items[0].Spec.Volumes = append(pods.Items[0].Spec.Volumes, corev1.Volume{Name: "logs", VolumeSource: source})
	for _, tt := range []struct {
		name, logsOn, preferred string
		n2, n3                  int
		want, warning           string
	}{
		{name: "the second follows the first", logsOn: "n2", n2: 100, n3: 200, want: "n2"},
		{name: "the first leaves room for the second", logsOn: "n1", preferred: "n2", n2: 50, n3: 70, want: "n3"},
		{name: "no node has room for both", logsOn: "n1", n2: 50, n3: 40, want: "n2", warning: "may be unable to run"},
		{name: "the first has left no room", logsOn: "n2", n2: 20, n3: 200, want: "n3", warning: "volume move data n3"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			pv.Spec.NodeAffinity = claims.OnHost(tt.logsOn)
			v, _, printed := fakeVolumes(t, withData(), lostNode(), answers{
				"nodes":                      corev1.NodeList{Items: []corev1.Node{readyNode("n2", tt.n2), readyNode("n3", tt.n3)}},
				claimsPath + "/logs":         logs,
				"persistentvolumes/pvc-logs": pv,
				podsPath:                     pods,
			})
			claim, _ := boundClaim()
			got, err := v.ops().Target(t.Context(), claim, "", tt.preferred)
			if err != nil || got.Node != tt.want {
				t.Errorf("got the node %q, %v; want %s", got.Node, err, tt.want)
			}
			wantPrinted(t, printed, tt.warning)
		})
	}
}

func TestFollowerRetries(t *testing.T) {
	down := apierr.Unavailable("the member is down")
	continues := func(err error) error { return errContinues("the move", err) }
	for _, tt := range []struct {
		name   string
		stored bool
		ends   []error // the last repeats
		err    string
		calls  int
	}{
		{name: "the member dies", stored: true, ends: []error{down, down, nil}, calls: 3},
		{name: "no member has answered", ends: []error{down}, err: "is down", calls: 1},
		{name: "the work fails", stored: true, ends: []error{down, errors.New("no room")}, err: "no room", calls: 2},
		{name: "a timeout", stored: true, ends: []error{down}, err: "the move continues without this command", calls: 4},
	} {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				calls := 0
				f := &follower{report: printedReport{out: io.Discard}, timeout: 2500 * time.Millisecond}
				call := func(context.Context, *follower) error {
					calls++
					if tt.stored && calls == 1 {
						f.show(nil, true)
					}
					return tt.ends[min(calls, len(tt.ends))-1]
				}
				wantError(t, f.run(t.Context(), call, continues), tt.err)
				if calls != tt.calls {
					t.Errorf("%d calls, want %d", calls, tt.calls)
				}
			})
		})
	}
}
