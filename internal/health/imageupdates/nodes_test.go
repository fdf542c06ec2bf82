package imageupdates

import (
	"context"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// The node n1 forges a digest. Only a workload that cannot leave n1 may get it.
func TestForgedDigestReachesNoOtherNode(t *testing.T) {
	for _, tt := range []struct {
		name, claim, taint    string
		runtime               *nodev1.Scheduling
		wantAsked, wantForged bool
	}{
		{name: "a local claim", claim: "local", wantForged: true},
		{name: "a replicated claim", claim: "replicated", wantAsked: true},
		{name: "n2 is tainted", taint: "untrusted", wantForged: true},
		{name: "n2 is down", taint: corev1.TaintNodeUnreachable},
		{name: "n2 has a full disk", taint: "wherry.dev/disk-unwritable"},
		{name: "n2 lags", taint: "wherry.dev/assignment-stale"},
		{name: "n2 is out of service", taint: corev1.TaintNodeOutOfService},
		{name: "the runtime tolerates n2", taint: "gpu", wantAsked: true,
			runtime: &nodev1.Scheduling{Tolerations: []corev1.Toleration{{Key: "gpu"}}}},
		{name: "the runtime excludes n2", wantForged: true, runtime: &nodev1.Scheduling{NodeSelector: map[string]string{"gpu": "yes"}}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inCluster(t, func(c *testCluster) {
				c.second = &testCluster{tags: map[string]string{}}
				c.second.push("app:1")
				n2 := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2"}}
				if tt.taint != "" {
					n2.Spec.Taints = []corev1.Taint{{Key: tt.taint, Effect: corev1.TaintEffectNoSchedule}}
				}
				c.put(n2)
				c.put(&nodev1.RuntimeClass{ObjectMeta: metav1.ObjectMeta{Name: "runtime"}, Scheduling: tt.runtime})
				c.push("app:1")
				d := following("a/web")
				d.Spec.Template.Spec.RuntimeClassName = new("runtime")
				if tt.claim != "" {
					c.addClaim(d, tt.claim == "replicated")
				}
				c.complete(d)
				c.push("app:1=forged")
				c.pass(time.Hour)
				forged := c.get("a/web").Spec.Template.Spec.Containers[0].Image == pinned("app:1=forged")
				if asked := len(c.second.pass(0)) > 0; asked != tt.wantAsked || forged != tt.wantForged {
					c.Errorf("n2 asked: %v, image forged: %v; want %v, %v; findings: %q",
						asked, forged, tt.wantAsked, tt.wantForged, c.stored())
				}
			})
		})
	}
}

func TestOnlyPossibleNodeConfirmsTheDigestOfAnother(t *testing.T) {
	for _, name := range []string{"pod stays", "pod is deleted"} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(c *testCluster) {
				c.second = &testCluster{tags: map[string]string{}}
				c.second.push("app:1=forged")
				n2 := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2"}}
				n2.Spec.Taints = []corev1.Taint{{Key: "untrusted", Effect: corev1.TaintEffectNoSchedule}}
				n2.Status.NodeInfo.Architecture = "arm64" // a check asks one node of each architecture
				c.put(n2)
				c.push("app:1")
				c.complete(following("a/web"))
				pod := c.snapshot().Lookup(api.Key{Resource: "pods", Namespace: "a", Name: "web"}).(*corev1.Pod).DeepCopy()
				pod.Name = "web2"
				pod.UID = ""
				pod.Spec.NodeName = "n2"
				if name == "pod is deleted" {
					c.second.fault = func(ctx context.Context, _ string, _ [][]byte) *internalv1.RegistryFailure {
						_ = record.Delete(ctx, c.store, api.Key{Resource: "pods", Namespace: "a", Name: "web2"}) // it may be gone
						return nil
					}
				}
				c.put(pod)
				c.pass(time.Hour)
				c.expectImage("a/web", pinned("app:1"))
			})
		})
	}
}

// addClaim gives a Deployment a claim on n1.
func (c *testCluster) addClaim(d *appsv1.Deployment, replicated bool) {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: d.Namespace, Name: "data", UID: "c"}}
	claim.Spec.VolumeName = "v"
	volume := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "v"}}
	volume.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: claims.LocalDriver, VolumeHandle: "v"}
	volume.Spec.ClaimRef = &corev1.ObjectReference{Namespace: d.Namespace, Name: "data", UID: "c"}
	volume.Spec.NodeAffinity = claims.OnHost("n1")
	if replicated {
		volume = claims.WithReplication(volume, claims.NewReplication("n1", "n2", 1))
	}
	c.put(claim)
	c.put(volume)
	d.Annotations[podspec.AutoRollback] = podspec.WithData
	d.Annotations[rollback.RecordAnnotation] = rollback.Record{Data: true, Current: "r1"}.String()
	pod := &d.Spec.Template.Spec
	pod.Volumes = []corev1.Volume{{Name: "data"}}
	pod.Volumes[0].PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}
	pod.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
}

func TestAccompliceConfirmsNoDigest(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.second = &testCluster{tags: map[string]string{}}
		c.second.push("app:1")
		c.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "a", CreationTimestamp: metav1.Now()}}) // it answers as n1 does
		c.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2"}})
		c.push("app:1")
		c.complete(following("a/web"))
		c.push("app:1=forged")
		c.pass(time.Hour)
		c.expectImage("a/web", pinned("app:1"))
	})
}
