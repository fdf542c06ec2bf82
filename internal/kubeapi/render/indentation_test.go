package render_test

import (
	"bytes"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/kubeapi/render"
)

func TestIndentationIsLimited(t *testing.T) {
	for _, tt := range []struct{ name, value string }{
		{"entries", "[" + strings.Repeat("1,", 5000) + "1]"},
		{"lines", `"` + strings.Repeat(`a\n`, 5000) + `"`},
		{"words", `"` + strings.Repeat("a ", 5000) + `a"`},
	} {
		r, k, _ := setup(t)
		set := strings.Repeat(`{"f:a":`, 100) + tt.value + strings.Repeat("}", 100)
		obj := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "b", Namespace: "n"}}
		obj.ManagedFields = []metav1.ManagedFieldsEntry{{FieldsV1: metav1.NewFieldsV1(set)}}
		rec, err := k.Record(obj)
		if err != nil {
			t.Fatal(err)
		}
		rec.Revision = 43
		for _, f := range []render.Form{{Media: api.MediaJSON, Pretty: true}, {Media: api.MediaYAML}} {
			var single, list bytes.Buffer
			if err := render.Object(&single, f, obj); err != nil {
				t.Fatal(err)
			}
			if err := r.Page(&list, f, &api.Page{Kind: k, Records: []*api.Record{rec}}); err != nil {
				t.Fatal(err)
			}
			for _, doc := range [][]byte{single.Bytes(), list.Bytes()} {
				if _, err := yaml.YAMLToJSON(doc); err != nil || len(doc) > 10*len(set) {
					t.Errorf("%s as %s: %d bytes, %v, want at most %d", tt.name, f.Media, len(doc), err, 10*len(set))
				}
			}
		}
	}
}

func TestManyValuesAreNotConvertedToYAML(t *testing.T) {
	for count, converted := range map[int]bool{2000: true, 200_000: false} {
		var out bytes.Buffer
		obj := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Args: make([]string, count)}}}}
		if err := render.Object(&out, render.Form{Media: api.MediaYAML}, obj); err != nil {
			t.Fatal(err)
		}
		if got := out.Bytes()[0] != '{'; got != converted {
			t.Errorf("%d values are converted: %v, want %v", count, got, converted)
		}
	}
}
