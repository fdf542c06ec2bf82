package cli

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/volumedata"
	"github.com/wherry-project/wherry/internal/cluster/backup"
)

// oneClaim is the API of a cluster with the claim default/data, unless volume is "". The volume's data are how and its name.
type oneClaim struct {
	mu          sync.Mutex
	volume, how string
}

func (c *oneClaim) set(volume, how string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.volume, c.how = volume, how
}

func (c *oneClaim) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	claim := corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "data", Annotations: map[string]string{claims.BindCompleted: "yes"}},
		Spec:       corev1.PersistentVolumeClaimSpec{VolumeName: c.volume},
	}
	var answer any = claim
	switch listing := path.Base(r.URL.Path) == claimsResource; {
	case listing && c.volume == "":
		answer = corev1.PersistentVolumeClaimList{}
	case listing:
		answer = corev1.PersistentVolumeClaimList{Items: []corev1.PersistentVolumeClaim{claim}}
	case c.volume == "":
		http.NotFound(w, r)
		return
	case strings.Contains(r.URL.Path, "/proxy/"):
		w.Header().Set(volumedata.CopiedHeader, c.how)
		_, _ = io.WriteString(w, c.how+" "+c.volume)
		return
	case path.Base(r.URL.Path) == c.volume:
		answer = claims.LocalVolume(c.volume, &claim, &storagev1.StorageClass{}, "n1")
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(answer)
}

// TestNightlyBackup repeats a backup while a claim is damaged, deleted and created again. No good file may be lost, and
// restore-volumes must use only the files of the current claims.
func TestNightlyBackup(t *testing.T) {
	cluster := &oneClaim{}
	srv := httptest.NewServer(cluster)
	defer srv.Close()
	at, err := url.Parse(srv.URL)
	if err != nil {
		t.Fatal(err)
	}
	v := &volumes{
		line: new(statusLine),
		kube: kubernetes.NewForConfigOrDie(&rest.Config{Host: srv.URL, QPS: -1}), api: at, transport: srv.Client().Transport,
		out: io.Discard,
	}
	dir, passphrase := filepath.Join(t.TempDir(), "[usb]"), []byte("a passphrase")
	for night, tt := range []struct{ volume, how, want string }{
		{"pvc-a", "unused", "unused pvc-a"},
		{"pvc-a", "frozen", "frozen pvc-a"},
		{"pvc-a", volumedata.Damaged, "frozen pvc-a, skipped damaged pvc-a"},
		{"", "", "skipped frozen pvc-a, skipped damaged pvc-a"},
		{"pvc-b", "unused", "skipped frozen pvc-a, skipped damaged pvc-a, unused pvc-b"},
	} {
		cluster.set(tt.volume, tt.how)
		revision := uint64(night + 1)
		if err := v.backupAll(t.Context(), dir, revision, passphrase, time.Minute); (err != nil) != (tt.how == volumedata.Damaged) {
			t.Errorf("night %d: %v", night, err)
		}
		files, err := backupsIn(dir)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, file := range files {
			b, err := backup.OpenClaim(file, passphrase)
			if err != nil {
				t.Fatal(err)
			}
			data, err := io.ReadAll(b)
			why, obsoleteErr := v.obsolete(t.Context(), b.Claim, revision)
			if closeErr := b.Close(); err != nil || obsoleteErr != nil || closeErr != nil {
				t.Fatal(err, obsoleteErr, closeErr)
			}
			got = append(got, map[bool]string{true: "skipped "}[why != ""]+string(data))
		}
		want := strings.Split(tt.want, ", ")
		slices.Sort(got)
		if slices.Sort(want); !slices.Equal(got, want) {
			t.Errorf("night %d: the files have %q, want %q", night, got, want)
		}
	}
	for _, about := range []backup.Claim{{Volume: "pvc-b"}, {Volume: "pvc-a", Damaged: true}} { // volume backup --force
		if replaceable(filepath.Join(dir, "default.data.wherry"), about) == nil {
			t.Errorf("%+v may replace the good backup of pvc-a", about)
		}
	}
}
