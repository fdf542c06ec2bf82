package imageservice

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/image/imports"
)

func (c *cluster) addPod(name, node, image string, phase corev1.PodPhase) {
	c.Helper()
	c.put(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Spec:       corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "main", Image: image}}},
		Status:     corev1.PodStatus{Phase: phase},
	})
}

// TestWhoGetsAnImage lets n1 ask for images that n2 has.
func TestWhoGetsAnImage(t *testing.T) {
	n1 := api.User{Name: authz.NodePrefix + "n1", Groups: []string{authz.Nodes}}
	imported := digestOf("imported")
	pulled := digestOf("pulled")
	cases := []struct {
		name, reference string
		caller          api.User
		// logins are those of n1, needed those with which n2 got the image, and shared those that n1 may learn.
		logins, needed, shared []string
		kind                   apierr.Kind // of FetchBlob
	}{
		{name: "the image of its pod", reference: appName, caller: n1},
		{name: "an imported image", reference: imported, caller: n1},
		{name: "the caller is no node", reference: imported, caller: admin(), kind: apierr.ErrForbidden},
		{name: "another tag", reference: "example.test/app:2", caller: n1, kind: apierr.ErrForbidden},
		{name: "the image of another node's pod", reference: "other:1", caller: n1, kind: apierr.ErrForbidden},
		{name: "the image of an ended pod", reference: "ended:1", caller: n1, kind: apierr.ErrForbidden},
		{name: "an ID that its pod names", reference: pulled, caller: n1, kind: apierr.ErrForbidden},
		{
			name:      "a private image with a login",
			reference: appName,
			caller:    n1,
			logins:    []string{"ann", "bob"},
			needed:    []string{"bob", "eve"},
			shared:    []string{"bob"},
		},
		{
			name:      "a private image without a login",
			reference: appName,
			caller:    n1,
			logins:    []string{"ann"},
			needed:    []string{"eve"},
			kind:      apierr.ErrNotFound,
		},
	}
	for _, tt := range cases {
		t.Run(tt.name, func(t *testing.T) {
			c := newCluster(t, tt.caller, map[string]*node{
				"n1": {image: "incomplete"},
				"n2": {image: "id", logins: tt.needed},
				"n3": {},
			})
			c.setImports(imports.Entry{Name: "example.test/imported:1", ID: imported, Seed: "n2"})
			c.addPod("app", "n1", appName, corev1.PodPending)
			c.addPod("by-id", "n1", pulled, corev1.PodPending)
			c.addPod("ended", "n1", "ended:1", corev1.PodSucceeded)
			c.addPod("other", "n2", "other:1", corev1.PodRunning)
			image := &internalv1.FindImageRequest{Reference: tt.reference, Logins: tt.logins}

			stream, err := c.peers.FetchBlob(t.Context(), &internalv1.FetchBlobRequest{Image: image, Node: "n2", Digest: "layer"})
			c.check(err)
			blob, err := stream.Recv()
			checkKind(t, err, tt.kind)
			wantHolders := map[string][]string{}
			if tt.kind == "" {
				equal(t, "blob", string(blob.GetData()), "layer of id")
				wantHolders["n2"] = tt.shared
			}

			found, err := c.peers.FindImage(t.Context(), image)
			if tt.kind == apierr.ErrForbidden {
				checkKind(t, err, apierr.ErrForbidden)
				return
			}
			c.check(err)
			holders := map[string][]string{}
			for _, h := range found.GetHolders() {
				holders[h.GetNode()] = h.GetLogins()
			}
			equal(t, "holders and their logins", holders, wantHolders)
		})
	}
}
