package health

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api/autoupdate"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/health/imageupdates"
	"github.com/wherry-project/wherry/internal/settings"
)

// noNodes makes every check of an image fail, which is a finding too.
type noNodes struct{}

func (noNodes) ClientFor(string, string) internalv1.NodeClient { return nil }

func (noNodes) Nodes() []string { return nil }

type checkStream struct {
	grpc.ServerStream
	t    *testing.T
	last *wherryv1.CheckImagesResponse
}

func (s *checkStream) Context() context.Context { return s.t.Context() }

func (s *checkStream) Send(r *wherryv1.CheckImagesResponse) error {
	s.last = r
	return nil
}

func TestImageChecksFollowTheUsersRights(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.Images = &imageupdates.Checker{Store: c.Store, Nodes: noNodes{}}
		c.put("configmaps", &corev1.ConfigMap{
			ObjectMeta: metav1.ObjectMeta{Namespace: settings.Key.Namespace, Name: settings.Key.Name},
			Data:       map[string]string{"daily-image-check": "true"},
		})
		for _, namespace := range []string{"shop", "blog"} {
			d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "web"}}
			d.Spec.Template.Spec.Containers = []corev1.Container{{Name: "main", Image: "app:1"}}
			c.put("deployments.apps", d)
		}
		namespacesOf := func(updates []*wherryv1.ImageUpdate) (names []string) {
			for _, u := range updates {
				names = append(names, u.GetWorkload().GetNamespace())
			}
			return names
		}
		tests := []struct {
			user, namespace, want string
			wantChecked           int32
			wantErr               error
		}{
			{user: "shop"},
			{user: "admin", want: "blog shop", wantChecked: 2},
			{user: "admin", namespace: "blog", want: "blog", wantChecked: 1},
			{user: "admin", namespace: "typo", wantErr: apierr.ErrNotFound},
			{user: "shop", want: "shop"},
			{user: "shop", namespace: "blog", wantErr: apierr.ErrForbidden},
			{user: "", wantErr: apierr.ErrUnauthorized},
		}
		for _, tt := range tests {
			c.user = tt.user
			time.Sleep(time.Second)
			stream := &checkStream{t: c.t}
			err := c.CheckImages(&wherryv1.CheckImagesRequest{Namespace: tt.namespace}, stream)
			got := strings.Join(namespacesOf(stream.last.GetUpdates()), " ")
			if !errors.Is(err, tt.wantErr) || got != tt.want || stream.last.GetTotal() != tt.wantChecked {
				c.t.Errorf("got %q of %d checked, %v; want %+v", got, stream.last.GetTotal(), err, tt)
			}
		}
		c.user = "shop"
		if got := namespacesOf(c.status().GetImageUpdates()); !slices.Equal(got, []string{"shop"}) {
			c.t.Errorf("the status of a tenant has the images of %q, want only its own", got)
		}
	})
}

// stalledStream is a client that reads no response until resume is closed.
type stalledStream struct {
	checkStream
	sends  *atomic.Int32
	resume chan struct{}
}

func (s *stalledStream) Send(*wherryv1.CheckImagesResponse) error {
	s.sends.Add(1)
	<-s.resume
	return nil
}

func TestUserRunsOneImageCheckAtATime(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.Images = &imageupdates.Checker{Store: c.Store, Nodes: noNodes{}}
		stream := &stalledStream{checkStream: checkStream{t: c.t}, sends: new(atomic.Int32), resume: make(chan struct{})}
		var checks sync.WaitGroup
		for range 3 {
			checks.Go(func() {
				if err := c.CheckImages(&wherryv1.CheckImagesRequest{}, stream); err != nil {
					c.t.Error(err)
				}
			})
		}
		synctest.Wait()
		running := stream.sends.Load()
		close(stream.resume)
		checks.Wait()
		if running != 1 || stream.sends.Load() != 3 {
			c.t.Errorf("%d checks ran at once, and %d have answered; want 1 and 3", running, stream.sends.Load())
		}
	})
}

// putChecked stores a Deployment that asks for automatic updates, and the result of its check.
func (c *cluster) putChecked(name string, spec corev1.PodSpec) *appsv1.Deployment {
	d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Namespace: "blog", Name: name}}
	d.Annotations = map[string]string{autoupdate.Follow: autoupdate.Digest}
	d.Spec.Template.Spec = spec
	c.put("deployments.apps", d)
	c.Images = &imageupdates.Checker{Store: c.Store, Nodes: noNodes{}}
	if err := c.CheckImages(&wherryv1.CheckImagesRequest{}, &checkStream{t: c.t}); err != nil {
		c.t.Fatal(err)
	}
	return d
}

func TestPinsAreNotMultipliedByContainers(t *testing.T) {
	var many strings.Builder
	for i := range 2000 {
		fmt.Fprintf(&many, "%d=id,", i)
	}
	for _, tt := range []struct{ name, pins string }{
		{"a long digest", "app:1=id@" + strings.Repeat("0", 250_000)},
		{"many pins", many.String()},
	} {
		inCluster(t, func(c *cluster) {
			containers := []corev1.Container{{Name: "main", Image: "app:1"}}
			d := c.putChecked("web", corev1.PodSpec{Containers: containers})
			revision := &appsv1.ReplicaSet{ObjectMeta: metav1.ObjectMeta{Namespace: d.Namespace, Name: "old"}}
			revision.OwnerReferences = []metav1.OwnerReference{{UID: d.UID}}
			revision.Spec.Template.Annotations = map[string]string{projects.ImagesAnnotation: tt.pins}
			revision.Spec.Template.Spec.Containers = slices.Repeat(containers, 800)
			c.put("replicasets.apps", revision)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			updates := c.status().GetImageUpdates()
			runtime.ReadMemStats(&after)
			if mib := (after.TotalAlloc - before.TotalAlloc) >> 20; mib > 100 || len(updates) != 1 {
				c.t.Errorf("%s: a status with %d images takes %d MiB of allocations, want one and at most 100", tt.name, len(updates), mib)
			}
		})
	}
}

func TestLongListsLeaveRoomForTheProblems(t *testing.T) {
	inCluster(t, func(c *cluster) {
		spec := corev1.PodSpec{Containers: make([]corev1.Container, 1)}
		for i := range 300 {
			name := fmt.Sprint("v", i)
			source := corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/" + name + strings.Repeat("€", 1024)}}
			spec.Volumes = append(spec.Volumes, corev1.Volume{Name: name, VolumeSource: source})
			spec.Containers[0].VolumeMounts = append(spec.Containers[0].VolumeMounts, corev1.VolumeMount{Name: name})
		}
		c.putChecked("web", spec)
		if kib := proto.Size(c.status()) >> 10; kib < 500 || kib > 520 {
			c.t.Errorf("with 900 KiB of paths, the status has %d KiB, want about 512", kib)
		}
	})
}
