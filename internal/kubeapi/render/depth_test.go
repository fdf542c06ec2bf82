package render_test

import (
	"bytes"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/kubeapi/render"
)

func TestIndentationDoesNotMultiplyAnObject(t *testing.T) {
	deep := strings.Repeat(`{"\"}":`, 500) + "0" + strings.Repeat("}", 500)
	obj := &metav1.List{Items: []runtime.RawExtension{{Raw: []byte(deep)}}}
	for _, f := range []render.Form{{Media: api.MediaJSON, Pretty: true}, {Media: api.MediaYAML}} {
		var out bytes.Buffer
		if err := render.Object(&out, f, obj); err != nil {
			t.Fatal(err)
		}
		if out.Len() > 2*len(deep) {
			t.Errorf("%s: %d bytes, want at most %d", f.Media, out.Len(), 2*len(deep))
		}
	}
}
