package claims

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
)

func TestOnlyTheKeySignsAStamp(t *testing.T) {
	key := []byte("key")
	signed := Stamp{Namespace: "shop", Claim: "data", Descent: Descent{Generation: 7}}.Sign(key)
	if got, ok := VerifyStamp(key, signed); !ok || got.Generation != 7 {
		t.Errorf("VerifyStamp(%q) = %+v, %v, want generation 7", signed, got, ok)
	}
	for _, c := range []struct{ name, key, text string }{
		{"another cluster's key", "other", signed},
		{"a later generation", "key", strings.Replace(signed, `"generation":7`, `"generation":8`, 1)},
		{"another namespace", "key", strings.Replace(signed, "shop", "bank", 1)},
		{"no signature", "key", signed[strings.Index(signed, " "):]},
		{"a state without a key", "", Stamp{}.Sign(nil)},
		{"nothing", "key", ""},
	} {
		if got, ok := VerifyStamp([]byte(c.key), c.text); ok {
			t.Errorf("%s: got the stamp %+v, want none", c.name, got)
		}
	}
}

func TestImagesOfAStamp(t *testing.T) {
	for _, c := range []struct{ name, former, present, merged, other string }{
		{"the first pod", "", "db=pg:16", "db=pg:16", ""},
		{"an update", "db=pg:16", "db=pg:17", "db=pg:17", "db=pg:16"},
		{"a stopped workload keeps its images", "db=pg:16", "", "db=pg:16", ""},
		{"another container", "db=pg:16", "dump=pg:17", "db=pg:16 dump=pg:17", ""},
		{"a name that begins like another", "db2=pg:16", "db=pg:17", "db2=pg:16 db=pg:17", ""},
		{"either of two versions", "db=pg:16 db=pg:17", "db=pg:17", "db=pg:17", ""},
	} {
		former, present := strings.Fields(c.former), strings.Fields(c.present)
		if got := strings.Join(MergeImages(former, present), " "); got != c.merged {
			t.Errorf("%s: MergeImages = %q, want %q", c.name, got, c.merged)
		}
		if got := strings.Join(OtherImages(former, present), " "); got != c.other {
			t.Errorf("%s: OtherImages = %q, want %q", c.name, got, c.other)
		}
	}
}

func TestOnlyContainersThatMountTheClaimCount(t *testing.T) {
	pod := &corev1.Pod{}
	pod.Spec.Volumes = []corev1.Volume{{Name: "v"}}
	pod.Spec.Volumes[0].PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}
	pod.Spec.Containers = []corev1.Container{
		{Name: "db", Image: "pg:16", VolumeMounts: []corev1.VolumeMount{{Name: "v"}}},
		{Name: "proxy", Image: "envoy:1"},
	}
	if got, want := ImagesOn("data", pod), []string{"db=pg:16"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestUnreadableHoldStillHolds(t *testing.T) {
	v := &corev1.PersistentVolume{}
	v.Annotations = map[string]string{HoldAnnotation: "{"}
	if Arriving(v) == "" {
		t.Error("pods may start")
	}
}

func TestPinDistinguishesTheVersionsOfATag(t *testing.T) {
	pinned := func(id string) []string {
		pod := &corev1.Pod{}
		pod.Annotations = map[string]string{projects.ImagesAnnotation: "pg:latest=" + id}
		pod.Spec.Volumes = []corev1.Volume{{Name: "v"}}
		pod.Spec.Volumes[0].PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}
		pod.Spec.Containers = []corev1.Container{{Name: "db", Image: "pg:latest", VolumeMounts: []corev1.VolumeMount{{Name: "v"}}}}
		return ImagesOn("data", pod)
	}
	held := ChangedImages(pinned("sha256:1"), pinned("sha256:2"))
	for id, waits := range map[string]bool{"sha256:1": true, "sha256:2": false, "": false} {
		if got := OtherImages(held, pinned(id)); (len(got) > 0) != waits {
			t.Errorf("a pod with the pin %q lacks %q; want it to wait: %v", id, got, waits)
		}
	}
	if got := OtherImages(pinned(""), pinned("sha256:1")); len(got) > 0 {
		t.Errorf("after a stamp without a pin, a pod lacks %q", got)
	}
	if _, got := SplitImage(pinned("sha256:1")[0]); got != "pg:latest" {
		t.Errorf("the image is named %q, want pg:latest", got)
	}
}
