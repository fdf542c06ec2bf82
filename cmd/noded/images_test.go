package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http/httptest"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// TestWhoGetsBlobs lets the only node fetch from itself.
func TestWhoGetsBlobs(t *testing.T) {
	c := up(t, 1)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	conn := c.client(0)
	fetch := func(reference, digest string, logins ...string) error {
		stream, err := internalv1.NewPeerImagesClient(conn).FetchBlob(t.Context(), &internalv1.FetchBlobRequest{
			Node: "n1", Digest: digest, Image: &internalv1.FindImageRequest{Reference: reference, Logins: logins},
		})
		for err == nil {
			_, err = stream.Recv()
		}
		return err
	}
	list, err := wherryv1.NewImagesClient(conn).ListImages(t.Context(), &wherryv1.ListImagesRequest{})
	must(err)
	imported := list.GetImages()[0].GetId()

	registry := testimage.NewRegistry()
	server := httptest.NewServer(registry)
	defer server.Close()
	host := strings.TrimPrefix(server.URL, "http://")
	img, err := testimage.Build(testimage.Spec{Layers: []testimage.Layer{{{Name: "private"}}}})
	must(err)
	id, err := img.ID()
	must(errors.Join(err, registry.Push("app:1", img), registry.Push("app:2", img)))
	_, err = wherryv1.NewImagesClient(conn).PullImage(t.Context(), &wherryv1.PullImageRequest{Reference: host + "/app:2"})
	must(err)
	if err := fetch(host+"/app:2", id); !errors.Is(err, apierr.ErrForbidden) {
		t.Errorf("an image that no pod of the node names: %v", err)
	}
	_, err = wherryv1.NewImagesClient(conn).RemoveImage(t.Context(), &wherryv1.RemoveImageRequest{Reference: id[len("sha256:"):][:12]})
	must(err)

	registry.RequireLogin("me", "pass")
	secret := c.create(&corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "login"}, Type: corev1.SecretTypeDockerConfigJson,
		Data: map[string][]byte{corev1.DockerConfigJsonKey: fmt.Appendf(nil, `{"auths":{%q:{"username":"me","password":"pass"}}}`, host)},
	})
	for name, image := range map[string]string{"by-name": host + "/app:1", "by-id": id} {
		c.bound(&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: name},
			Spec: corev1.PodSpec{
				ImagePullSecrets: []corev1.LocalObjectReference{{Name: "login"}},
				Containers:       []corev1.Container{{Name: "a", Image: image, Command: []string{"serve"}}},
			},
		})
	}
	c.is("by-name", corev1.PodRunning, true)
	login := fmt.Sprintf("sha256:%x", sha256.Sum256([]byte("secret "+secret.GetUID())))
	for name, tt := range map[string]struct{ got, want error }{
		"imported":                     {fetch(imported, imported), io.EOF},
		"with the login":               {fetch(host+"/app:1", id, login), io.EOF},
		"with another login":           {fetch(host+"/app:1", id, imported), apierr.ErrNotFound},
		"without a login":              {fetch(host+"/app:1", id), apierr.ErrNotFound},
		"by an ID that a pod names":    {fetch(id, id, login), apierr.ErrForbidden},
		"as a part of an import":       {fetch(imported, id), apierr.ErrNotFound},
		"under another tag of the app": {fetch(host+"/app:2", id, login), apierr.ErrForbidden},
	} {
		if !errors.Is(tt.got, tt.want) {
			t.Errorf("%s: %v, want %v", name, tt.got, tt.want)
		}
	}
}
