package manifest

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

func TestWrite(t *testing.T) {
	pod := &corev1.Pod{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
		ObjectMeta: metav1.ObjectMeta{Name: "a"},
		Spec: corev1.PodSpec{
			Volumes:         []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}},
			Containers:      []corev1.Container{{Name: "c", Image: "i"}},
			SecurityContext: &corev1.PodSecurityContext{},
			Priority:        new(int32(2000000000)),
		},
		Status: corev1.PodStatus{Phase: corev1.PodRunning},
	}
	const want = `apiVersion: v1
kind: Pod
metadata:
  name: a
spec:
  containers:
  - name: c
    image: i
  priority: 2000000000
  volumes:
  - name: v
    emptyDir: {}
`
	var out strings.Builder
	if err := Write(&out, []*corev1.Pod{pod, pod}); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want+"---\n"+want, out.String()); diff != "" {
		t.Error(diff)
	}
}

func TestTextsStayAsTheyAre(t *testing.T) {
	want := map[string]string{
		"status": "", "spec": "no", "1": "0755", "y": "null", "time": "12:30",
		"lines": " a\n---\nkind: Pod\n\n", "control": "\x00\x7f\u0085<",
	}
	var out strings.Builder
	if err := Write(&out, []*corev1.Secret{{StringData: want}}); err != nil {
		t.Fatal(err)
	}
	var got corev1.Secret
	if err := yaml.UnmarshalStrict([]byte(out.String()), &got); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got.StringData); diff != "" {
		t.Error(diff)
	}
}
