package health

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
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
