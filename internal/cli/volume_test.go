package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// cannedAPI answers a GET with the object or error for its path below /api/v1/, and otherwise with NotFound. It records
// other requests, and echoes their objects with the UID "new".
type cannedAPI struct {
	answers map[string]any
	mu      sync.Mutex
	writes  strings.Builder
}

func (c *cannedAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path := strings.TrimPrefix(r.URL.Path, "/api/v1/")
	answer, ok := c.answers[path]
	if r.Method != http.MethodGet {
		body, _ := io.ReadAll(r.Body)
		c.mu.Lock()
		fmt.Fprintf(&c.writes, "%s %s %s", r.Method, path, body)
		c.mu.Unlock()
		answer = json.RawMessage(cmp.Or(strings.Replace(string(body), `"metadata":{`, `"metadata":{"uid":"new",`, 1), "{}"))
	} else if !ok {
		answer = apierr.NotFound("persistentvolumes", "any")
	}
	w.Header().Set("Content-Type", "application/json")
	if err, ok := answer.(error); ok {
		status := apierr.StatusOf(err)
		w.WriteHeader(int(status.Code))
		answer = status
	}
	_ = json.NewEncoder(w).Encode(answer)
}

func (c *cannedAPI) written() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.writes.String()
}

// cannedVolumes returns a client of a cluster whose node n1 has 1 MiB for volumes, and the client's warnings.
func cannedVolumes(t *testing.T, answers map[string]any) (*volumes, *cannedAPI, *strings.Builder) {
	t.Helper()
	node := corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: "n1", Annotations: map[string]string{claims.LocalCapacity: fmt.Sprint(1 << 20)}},
		Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}},
	}
	for path, answer := range map[string]any{
		"nodes": corev1.NodeList{Items: []corev1.Node{node}}, "nodes/n1": node, trashPath: struct{}{}, "persistentvolumes": struct{}{},
		"namespaces/default/pods": struct{}{}, "namespaces/default/" + claimsResource: struct{}{},
	} {
		if answers[path] == nil {
			answers[path] = answer
		}
	}
	api, warnings := &cannedAPI{answers: answers}, &strings.Builder{}
	srv := httptest.NewServer(api)
	t.Cleanup(srv.Close)
	at, err := url.Parse(srv.URL)
	if err != nil {
		t.Fatal(err)
	}
	config := &rest.Config{Host: srv.URL, QPS: -1, ContentConfig: rest.ContentConfig{ContentType: "application/json"}}
	return &volumes{kube: kubernetes.NewForConfigOrDie(config), namespace: "default", api: at, transport: srv.Client().Transport,
		line: new(statusLine),
		out:  io.Discard, errOut: warnings}, api, warnings
}

const trashPath = "nodes/n1/proxy/deletedvolumes"

// boundClaim returns the claim default/data, and its used volume pvc-b of 32 MiB on n1.
func boundClaim() (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume) {
	claim := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "data", UID: "old",
			Annotations: map[string]string{claims.BindCompleted: "yes"}},
		Spec: corev1.PersistentVolumeClaimSpec{VolumeName: "pvc-b",
			Resources: corev1.VolumeResourceRequirements{
				Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("32Mi")},
			}},
	}
	pv := claims.LocalVolume("pvc-b", claim, &storagev1.StorageClass{}, "n1")
	metav1.SetMetaDataAnnotation(&pv.ObjectMeta, claims.HasData, "true")
	return claim, pv
}

func wantError(t *testing.T, err error, words string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), words) {
		t.Errorf("error %v, want %q", err, words)
	}
}

func TestUndeleteReleasedVolume(t *testing.T) {
	_, pv := boundClaim()
	pv.Status.Phase, pv.Spec.PersistentVolumeReclaimPolicy = corev1.VolumeReleased, corev1.PersistentVolumeReclaimRetain
	v, api, _ := cannedVolumes(t, map[string]any{"persistentvolumes": corev1.PersistentVolumeList{Items: []corev1.PersistentVolume{*pv}}})
	want := [5]string{"default", "data", "n1", "32Mi", "retained, volume pvc-b"}
	if rows, err := v.list(t.Context()); err != nil || len(rows) != 1 || rows[0] != want {
		t.Errorf("the list is %q, %v", rows, err)
	}
	wantError(t, v.purge(t.Context(), []string{"pvc-b"}), "wherry delete pv pvc-b")
	_, err := v.undelete(t.Context(), "data")
	created, updated, _ := strings.Cut(api.written(), "PUT persistentvolumes/pvc-b")
	if err != nil || !strings.Contains(created, `"volumeName":"pvc-b"`) || !strings.Contains(updated, `"name":"data","uid":"new"`) {
		t.Errorf("error %v, written: %s", err, api.written())
	}
}

func TestUndeleteWithoutRoom(t *testing.T) {
	_, pv := boundClaim()
	pv.DeletionTimestamp = &metav1.Time{Time: time.Now()}
	v, _, warnings := cannedVolumes(t, map[string]any{trashPath: corev1.PersistentVolumeList{Items: []corev1.PersistentVolume{*pv}}})
	if _, err := v.undelete(t.Context(), "data"); err != nil || !strings.Contains(warnings.String(), "needs 32Mi; free space there") {
		t.Errorf("error %v, warnings: %s", err, warnings)
	}
}

func TestUndeleteWithoutDisk(t *testing.T) {
	v, _, _ := cannedVolumes(t, map[string]any{trashPath: apierr.Unavailable("the disk of the volumes is missing")})
	_, err := v.undelete(t.Context(), "data")
	wantError(t, err, "may be on node n1")
	wantError(t, v.purge(t.Context(), []string{"data"}), "may be on node n1")
}
