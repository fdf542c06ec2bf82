package podspec

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

func TestHostPathBounds(t *testing.T) {
	spec := &corev1.PodSpec{Volumes: []corev1.Volume{
		{Name: "data", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/data"}}},
		{Name: "lock", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{
			Path: "/srv/lock", Type: new(corev1.HostPathFileOrCreate),
		}}},
	}}
	for text, want := range map[string]string{
		`{"/srv/data": "/srv"}`: "[]",
		`["/srv"]`:              "write JSON such as",
		`{"/srv/data": "/srv", "/srv/data": "/"}`: "duplicate",
		`{"/srv/dat": "/srv"}`:                    "no hostPath volume",
		`{"/srv/data": ""}`:                       "must be absolute paths",
		`{"/srv/data": "/srv/../etc"}`:            "must be absolute paths",
		`{"/srv/lock": "/srv"}`:                   "use the type File",
	} {
		errs := ValidateAnnotations(map[string]string{HostPathBounds: text}, spec, field.NewPath("annotations"))
		if !strings.Contains(fmt.Sprint(errs), want) {
			t.Errorf("%s gives %v, want %q", text, errs, want)
		}
	}
	if errs := ValidateAnnotationsUpdate(nil, map[string]string{HostPathBounds: "{}"}); len(errs) == 0 {
		t.Error("an update may remove the annotation")
	}
}
