package imageupdates

import (
	"context"
	"fmt"
	"io"
	"runtime"
	"testing"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/autoupdate"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/cluster/updatepoints"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

func (c *testCluster) Plan(ctx context.Context, namespace string, versions map[string]string) (*updatepoints.Plan, error) {
	return updatepoints.Maker{Store: c.store, Nodes: c}.Plan(ctx, namespace, versions)
}

func (c *testCluster) Make(ctx context.Context, _ *updatepoints.Plan, keep string) (id string, _ error) {
	if n := *c.get("a/web").Spec.Replicas; n != 0 {
		c.Errorf("the point is made while the service has %d replicas", n)
	}
	c.locked(func() {
		c.events = append(c.events, "point")
		c.spared = append(c.spared, keep)
		id = fmt.Sprint("P", len(c.spared))
	})
	return id, c.makePoint(ctx)
}

func (*testCluster) CopyDirectory(
	context.Context, *internalv1.CopyDirectoryRequest, ...grpc.CallOption,
) (*internalv1.CopyDirectoryResponse, error) {
	return &internalv1.CopyDirectoryResponse{}, nil
}

// startService stores the Compose service a/web with a claim, and then moves its tag.
func (c *testCluster) startService(edit func(*testCluster, *corev1.PodTemplateSpec)) {
	project := map[string]string{projects.ProjectLabel: "a"}
	c.put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "a", Labels: project}})
	c.put(&corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "web"},
		Spec:       corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone, Selector: project, PublishNotReadyAddresses: true},
	})
	d := deployment("a/web", "app:1")
	d.Labels = project
	d.Annotations[autoupdate.Follow] = autoupdate.Digest
	t := &d.Spec.Template
	t.Labels = project
	t.Annotations = map[string]string{projects.ImagesAnnotation: "r.test/app:1=sha256:1"}
	t.Spec.NodeSelector = map[string]string{corev1.LabelHostname: "n1"}
	t.Spec.Volumes = []corev1.Volume{{Name: "data"}}
	t.Spec.Volumes[0].PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}
	t.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
	edit(c, t)
	c.push("app:1")
	c.complete(d)
	c.push("app:1=2")
}

func withDirectory(_ *testCluster, t *corev1.PodTemplateSpec) {
	t.Annotations[podspec.BackupDirectories] = "data"
	t.Spec.Volumes[0].VolumeSource = corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/a/data"}}
}

func TestDataOfAServiceReturnOnlyIfNoClientReachesIt(t *testing.T) {
	type template = *corev1.PodTemplateSpec
	for _, tt := range []struct {
		name, want string
		edit       func(*testCluster, template)
	}{
		{"secluded", "data", func(*testCluster, template) {}},
		{"no health check", "true", func(_ *testCluster, t template) { t.Spec.Containers[0].ReadinessProbe = nil }},
		{"a port", "true", func(_ *testCluster, t template) { t.Spec.Containers[0].Ports = []corev1.ContainerPort{{HostPort: 80}} }},
		{"another service", "true", func(c *testCluster, _ template) { c.put(deployment("a/proxy", "proxy:1")) }},
		{"a shared network", "true", func(_ *testCluster, t template) { t.Labels[projects.SharedLabelPrefix+"proxy"] = "true" }},
		{"a route by hand", "true", func(c *testCluster, _ template) {
			c.put(&networkingv1.NetworkPolicy{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "web" + projects.IngressPolicySuffix}})
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inCluster(t, func(c *testCluster) {
				c.startService(tt.edit)
				c.pass(time.Minute)
				c.expectImage("a/web", pinned("app:1=2"))
				c.expect("the rollback", []string{c.get("a/web").Annotations[podspec.AutoRollback]}, tt.want)
			})
		})
	}
}

func TestServiceResumesAfterItsRestorePoint(t *testing.T) {
	hang := func(ctx context.Context) error {
		<-ctx.Done()
		runtime.Goexit() // a dead leader cleans nothing up
		return nil
	}
	for _, tt := range []struct {
		name, image string
		makePoint   func(context.Context) error
		events      []string
	}{
		{"success", pinned("app:1=2"), func(context.Context) error { return nil }, []string{"point", "ImageUpdated web"}},
		{"failure", "r.test/app:1", func(context.Context) error { return io.ErrShortWrite }, []string{"point", "ImageUpdatePostponed web"}},
		{"the leader dies", "r.test/app:1", hang, []string{"point"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inCluster(t, func(c *testCluster) {
				c.makePoint = tt.makePoint
				c.startService(withDirectory)
				c.pass(time.Minute)
				c.elect()
				c.pass(time.Minute)
				c.expectImage("a/web", tt.image)
				c.expect("events", c.recorded(), tt.events...)
				if n := *c.get("a/web").Spec.Replicas; n != 1 {
					c.Errorf("the service has %d replicas, want 1", n)
				}
			})
		})
	}
}

func TestFailedUpdatesSpareTheLastGoodPoint(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.makePoint = func(context.Context) error { return nil }
		c.startService(withDirectory)
		c.pass(time.Minute)
		failed := &rollback.Failure{Revision: "next", Cause: rollback.Overdue}
		for i, outcome := range []*rollback.Failure{failed, failed, failed, nil, failed} {
			d := c.get("a/web")
			d.Annotations[rollback.RecordAnnotation] = rollback.Record{Current: "first", Failure: outcome}.String()
			c.complete(d)
			c.push(fmt.Sprint("app:1=", i+3))
			c.pass(26 * time.Hour)
		}
		c.locked(func() { c.expect("the spared points", c.spared, "", "P1", "P1", "P1", "", "P5") })
	})
}

func TestServiceThatCannotResumeStopsNoOtherNamespace(t *testing.T) {
	inCluster(t, func(c *testCluster) {
		c.locked(func() { c.expectedLog = io.ErrShortWrite.Error() })
		refuse := func(_ context.Context, obj api.Object) error {
			if obj.GetNamespace() == "a" {
				return io.ErrShortWrite
			}
			c.edit(obj)
			return nil
		}
		c.makePoint = func(context.Context) error {
			c.locked(func() { c.write = refuse })
			return nil
		}
		c.startService(withDirectory)
		c.pass(time.Minute)
		c.push("other:1")
		c.complete(automatic("b/web", "other:1", "digest"))
		c.push("other:1=2")
		c.pass(5 * time.Minute)
		c.expectImage("b/web", pinned("other:1"))

		c.locked(func() { c.write = nil })
		c.pass(5 * time.Minute)
		if n := *c.get("a/web").Spec.Replicas; n != 1 {
			c.Errorf("after the refusals, the service has %d replicas, want 1", n)
		}
	})
}
