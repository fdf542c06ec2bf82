package shared

import (
	"runtime"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// TestInspectImage lets one node pull an image and describe it.
func TestInspectImage(t *testing.T) {
	t.Parallel()
	img := harness.Must(testimage.Build(testimage.Spec{
		Layers: []testimage.Layer{{
			{Name: "etc", Dir: true},
			{Name: "etc/passwd", Body: []byte("web:x:1000:7::/:/bin/sh\n")},
			{Name: "etc/group", Symlink: "../../../../../../../../../etc/group.real"},
			{Name: "etc/group.real", Body: []byte("logs:x:7:\n")},
		}},
		User: "web", Cmd: []string{"run"}, Volumes: []string{"/data"}, ExposedPorts: map[string]struct{}{"80/tcp": {}},
		Healthcheck: &testimage.Healthcheck{Test: []string{"CMD-SHELL", "true"}, Interval: time.Second},
	}))(t)
	if err := harness.Shared.Registry.Push("inspected:1", img); err != nil {
		t.Fatal(err)
	}
	const name = harness.RegistryHost + "/inspected:1"
	client := wherryv1.NewImagesClient(dialGRPC(t, harness.Members[0]))
	inspect := func(node string, pull wherryv1.ImagePull) (*wherryv1.ImageDetails, error) {
		stream := harness.Must(client.InspectImage(t.Context(), &wherryv1.InspectImageRequest{Node: node, Reference: name, Pull: pull}))(t)
		for {
			if r, err := stream.Recv(); err != nil || r.GetImage() != nil {
				return r.GetImage(), err
			}
		}
	}
	want := &wherryv1.ImageDetails{
		Image: &wherryv1.NodeImage{
			Node: "n1", Id: harness.Must(img.ID())(t), Tags: []string{name},
			Digests: []string{harness.RegistryHost + "/inspected@" + harness.Must(img.Digest())(t)},
		},
		Os: "linux", Architecture: runtime.GOARCH, User: "web", Cmd: []string{"run"},
		Volumes: []string{"/data"}, ExposedPorts: []string{"80/tcp"},
		Healthcheck: &wherryv1.ImageHealthcheck{Test: []string{"CMD-SHELL", "true"}, Interval: durationpb.New(time.Second)},
		Users:       []*wherryv1.ImageUser{{Name: "web", UserId: 1000, GroupId: 7}},
		Groups:      []*wherryv1.ImageGroup{{Name: "logs", GroupId: 7}},
	}
	got := harness.Must(inspect("n1", wherryv1.ImagePull_IMAGE_PULL_MISSING))(t)
	if diff := cmp.Diff(want, got, protocmp.Transform(), protocmp.IgnoreFields(want.Image, "size_bytes")); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if _, err := inspect("n2", wherryv1.ImagePull_IMAGE_PULL_UNSPECIFIED); grpcstatus.Code(err) != codes.NotFound {
		t.Errorf("on the other node: got %v, want NotFound", err)
	}
}
