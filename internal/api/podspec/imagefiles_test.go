package podspec_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api/podspec"
)

func TestValidateCopyImageFiles(t *testing.T) {
	var spec corev1.PodSpec
	err := yaml.UnmarshalStrict([]byte(`
initContainers: [{name: init, volumeMounts: [{name: scratch}]}]
containers: [{name: web, volumeMounts: [{name: data}, {name: own}, {name: host}, {name: memory}, {name: fixed}]}]
volumes:
- {name: data, persistentVolumeClaim: {claimName: data}}
- {name: own, ephemeral: {}}
- {name: scratch, emptyDir: {}}
- {name: unused, emptyDir: {}}
- {name: memory, emptyDir: {medium: Memory}}
- {name: host, hostPath: {path: /etc}}
- {name: fixed, persistentVolumeClaim: {claimName: data, readOnly: true}}
`), &spec)
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ name, value, want string }{
		{"no volumes", "", ""},
		{"all kinds", "data, own=web,scratch=init", ""},
		{"empty entry", "data,", `such as "data,html=web"`},
		{"empty container", "data=", `such as "data,html=web"`},
		{"twice", "data,data=web", "twice"},
		{"too many", strings.Repeat("a,", 256), "at most 256"},
		{"unknown volume", "true", "use a name from spec.volumes"},
		{"hostPath", "data,host", `"host": only persistentVolumeClaim, ephemeral and emptyDir`},
		{"memory", "memory", "remove its medium"},
		{"read-only claim", "fixed", "set readOnly in the volumeMounts"},
		{"not mounted", "unused", "add it to volumeMounts"},
		{"mounted by another container", "data=init", `no container named "init" mounts`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			errs := podspec.ValidateAnnotations(map[string]string{podspec.CopyImageFiles: tt.value}, &spec, field.NewPath("annotations"))
			if tt.want == "" && len(errs) > 0 || tt.want != "" && (len(errs) != 1 || !strings.Contains(errs[0].Error(), tt.want)) {
				t.Errorf("%q: got %v, want %q", tt.value, errs, tt.want)
			}
		})
	}
}
