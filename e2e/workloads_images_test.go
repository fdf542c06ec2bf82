package e2e

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"
	"google.golang.org/protobuf/testing/protocmp"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// TestImagesReachAllNodes follows pulled and imported images to a node that joins later, and that is off for a while.
func TestImagesReachAllNodes(t *testing.T) {
	t.Parallel()
	// Disks of their own, because a node with little room fetches only the imports that its pods need.
	d := &disaster{T: t, bed: newBedWith(t, testbed.Options{Name: "images", Members: 1, Nodes: 1, Disk: 1 << 30})}
	registry := testimage.NewRegistry()
	stop, err := serveRegistry(t.Context(), d.bed, registry)
	d.check(err)
	defer stop()
	pulled, err := testimage.Build(d.saying("pulled"))
	d.check(err)
	digest, err := pulled.Digest()
	d.check(err)
	d.check(registry.Push("pulled:1", pulled))
	d.image("", "pull", registryHost+"/pulled:1")
	stop()
	d.image(d.archiveSaying("spare:1", "spare"), "import", "-")
	added := d.newNodeRunsFromPeer(registryHost + "/pulled@" + digest)
	eventually(d, func() error {
		if d.imageID(added, "/spare:1") == "" {
			return fmt.Errorf("%s does not fetch the import that no pod needs", added)
		}
		return nil
	})

	d.check(d.bed.Stop(t.Context(), added, ""))
	if out := d.image(d.archiveSaying("app:1", "second"), "import", "-", "--node", "n1"); !strings.Contains(out, "\nsent 0\n") {
		t.Errorf("more than the small layer was sent:\n%s", out)
	}
	d.image("", "remove", d.imageID("n1", "/spare:1"))
	d.start(added)
	eventually(d, func() error {
		if d.imageID(added, "/app:1") != d.imageID("n1", "/app:1") || d.imageID(added, "/spare:1") != "" {
			return fmt.Errorf("%s has not caught up:\n%s", added, d.image("", "list"))
		}
		return nil
	})

	d.on(added, "", "sh", "-c", `for f in $(grep -lx second /var/lib/wherry/noded/images/layers/*/fs/word); do echo SECOND >$f; done`)
	if out := d.image("", "verify"); strings.Count(out, "repaired") != 1 {
		t.Errorf("verify says:\n%s", out)
	}
	d.runsSaying("repaired", added, "app:1", "second")

	// n1 runs nothing, so it keeps only the current import. The pods on the other node keep their images.
	if out := d.image("", "prune"); strings.Count(out, "from n1") != 2 || strings.Contains(out, "from "+added) {
		t.Errorf("prune says:\n%s\nleft:\n%s", out, d.image("", "list"))
	}
}

// TestRegistryIsOff gets an image from docker-registry once, for two nodes.
func TestRegistryIsOff(t *testing.T) {
	b := newRegistryBed(t, "registry-off", 1)
	digest, err := b.push("public/pulled:1", b.saying("pulled")).Digest()
	b.check(err)
	b.trust()
	b.runsSaying("first", "n1", b.host+"/public/pulled:1", "pulled")
	b.line.switchOff()
	b.newNodeRunsFromPeer(b.host + "/public/pulled@" + digest)
}

// newNodeRunsFromPeer imports app:1 and adds a node. That node must run app:1, and the image pinned, which
// says "pulled", although no registry answers.
func (d *disaster) newNodeRunsFromPeer(pinned string) (node string) {
	d.Helper()
	d.image(d.archiveSaying("app:1", "first"), "import", "-")
	m, err := d.bed.Add(d.Context(), testbed.RoleNode)
	d.check(err)
	d.runsSaying("imported", m.Name, "app:1", "first")
	d.runsSaying("pinned", m.Name, pinned, "pulled")
	return m.Name
}

// image runs wherry image.
func (d *disaster) image(stdin string, args ...string) string {
	d.Helper()
	return d.on(testbed.Client, stdin, append([]string{"wherry", "image"}, args...)...)
}

// imageID returns the ID that wherry image list prints for the image of a node whose name has a suffix, or "".
func (d *disaster) imageID(node, suffix string) string {
	d.Helper()
	for line := range strings.Lines(d.soon(testbed.Client, "", "wherry", "image", "list", "--node", node)) {
		if f := strings.Fields(line); len(f) > 2 && strings.HasSuffix(f[1], suffix) {
			return f[2]
		}
	}
	return ""
}

// saying describes busybox with a small further layer. Its command prints word.
func (d *disaster) saying(word string) testimage.Spec {
	d.Helper()
	spec, err := testimage.BusyboxSpec()
	d.check(err)
	spec.Layers = append(slices.Clone(spec.Layers), testimage.Layer{{Name: "word", Body: []byte(word + "\n")}})
	spec.Entrypoint, spec.Cmd = nil, []string{"sh", "-c", "cat /word; exec sleep 3600"}
	return spec
}

func (d *disaster) archiveSaying(name, word string) string {
	d.Helper()
	img, err := testimage.Build(d.saying(word))
	d.check(err)
	var archive strings.Builder
	d.check(testimage.WriteDocker(&archive, map[string]*testimage.Image{name: img}))
	return archive.String()
}

// runsSaying starts a pod on a node and waits until it has printed word.
func (d *disaster) runsSaying(pod, node, image, word string) {
	d.Helper()
	d.wherry(podYAML(pod, node, image), "apply", "-f", "-")
	d.says(testbed.Client, word, "wherry", "logs", pod)
}

// TestInspectImage lets one node pull an image and describe it.
func TestInspectImage(t *testing.T) {
	t.Parallel()
	img := must(testimage.Build(testimage.Spec{
		Layers: []testimage.Layer{{
			{Name: "etc", Dir: true},
			{Name: "etc/passwd", Body: []byte("web:x:1000:7::/:/bin/sh\n")},
			{Name: "etc/group", Symlink: "../../../../../../../../../etc/group.real"},
			{Name: "etc/group.real", Body: []byte("logs:x:7:\n")},
		}},
		User: "web", Cmd: []string{"run"}, Volumes: []string{"/data"}, ExposedPorts: map[string]struct{}{"80/tcp": {}},
		Healthcheck: &testimage.Healthcheck{Test: []string{"CMD-SHELL", "true"}, Interval: time.Second},
	}))(t)
	if err := suite.registry.Push("inspected:1", img); err != nil {
		t.Fatal(err)
	}
	const name = registryHost + "/inspected:1"
	client := wherryv1.NewImagesClient(dialGRPC(t, members[0]))
	inspect := func(node string, pull wherryv1.ImagePull) (*wherryv1.ImageDetails, error) {
		stream := must(client.InspectImage(t.Context(), &wherryv1.InspectImageRequest{Node: node, Reference: name, Pull: pull}))(t)
		for {
			if r, err := stream.Recv(); err != nil || r.GetImage() != nil {
				return r.GetImage(), err
			}
		}
	}
	want := &wherryv1.ImageDetails{
		Image: &wherryv1.NodeImage{
			Node: "n1", Id: must(img.ID())(t), Tags: []string{name},
			Digests: []string{registryHost + "/inspected@" + must(img.Digest())(t)},
		},
		Os: "linux", Architecture: runtime.GOARCH, User: "web", Cmd: []string{"run"},
		Volumes: []string{"/data"}, ExposedPorts: []string{"80/tcp"},
		Healthcheck: &wherryv1.ImageHealthcheck{Test: []string{"CMD-SHELL", "true"}, IntervalNanos: int64(time.Second)},
		Users:       []*wherryv1.ImageUser{{Name: "web", Uid: 1000, Gid: 7}},
		Groups:      []*wherryv1.ImageGroup{{Name: "logs", Gid: 7}},
	}
	got := must(inspect("n1", wherryv1.ImagePull_IMAGE_PULL_MISSING))(t)
	if diff := cmp.Diff(want, got, protocmp.Transform(), protocmp.IgnoreFields(want.Image, "size")); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if _, err := inspect("n2", wherryv1.ImagePull_IMAGE_PULL_UNSPECIFIED); grpcstatus.Code(err) != codes.NotFound {
		t.Errorf("on the other node: got %v, want NotFound", err)
	}
}
