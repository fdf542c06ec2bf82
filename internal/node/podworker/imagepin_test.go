package podworker

import (
	"errors"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

// imagesByID has images that only their IDs name.
type imagesByID struct {
	Images
	all map[string]images.Image
}

func (s imagesByID) Lookup(ref string) (images.Image, bool) {
	img, found := s.all[ref]
	return img, found
}

func TestPinnedImageOutlastsItsTag(t *testing.T) {
	l := &puller{cluster: &fakeCluster{}, images: imagesByID{all: map[string]images.Image{
		"built":   {ID: "built", FormerTags: []string{"docker.io/library/app:latest"}},
		"alias":   {ID: "built", FormerTags: []string{"docker.io/library/app:latest"}},
		"foreign": {ID: "foreign", RepoTags: []string{"evil.test/app:latest"}, Imported: true},
	}}}
	for _, tt := range []struct {
		name, pins, want string
		available        bool
	}{
		{"a plain pod", "", "app", true},
		{"pulled", "app=gone@sha256:1", "app:latest@sha256:1", true},
		{"built, and built again", "app=built", "built", true},
		{"built, and removed", "app=gone", "app", false},
		{"of another repository", "app=foreign", "app", false},
		{"a name in place of an ID", "app=alias", "app", false},
		{"another name", "other=built", "app", true},
	} {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{projects.ImagesAnnotation: tt.pins}}}
		if got, available := l.reference(pod, "app"); got != tt.want || available != tt.available {
			t.Errorf("%s: got %q, %v; want %q, %v", tt.name, got, available, tt.want, tt.available)
		}
	}
}

func TestServiceDoesNotStartAnotherVersion(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := pullingPod("web", corev1.PullIfNotPresent)
		p.Annotations = map[string]string{projects.ImagesAnnotation: "app=sha256:gone"}
		b.run(p)
		b.runs("without its image", p, "")
		if !b.had("no longer has the version of the image app") {
			t.Errorf("events %v", b.events)
		}
	})
}

func TestTenantCannotPinAnotherImageToATag(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := pullingPod("web", corev1.PullIfNotPresent)
		p.Namespace = "tenant"
		p.Annotations = map[string]string{projects.ImagesAnnotation: "app=sha256:1@sha256:2"}
		b.run(p)
		b.runs("outside a project", p, "")
		if !b.had("works only in a Compose project") {
			t.Errorf("events %v", b.events)
		}
	})
}

func TestLayerKeepsItsImageWithoutAPin(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := pullingPod("web", corev1.PullAlways)
		p.Annotations = map[string]string{projects.ContainerAnnotation: "{}"}
		store := b.keepInstances()
		if err := errors.Join(store.Acquire(p), store.UseImage(p, "app", "sha256:older")); err != nil {
			b.t.Fatal(err)
		}
		b.imgs.change(func() { b.imgs.have["older"] = true })
		b.run(p)
		b.runs("after the tag has moved", p, "sha256:older")
	})
}
