package claims

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestCostlyAnnotationsAreNotRead(t *testing.T) {
	for _, tt := range []struct {
		name, key, size, note string
		template, transfer    bool
	}{
		{"note that looks like a quantity", "spec", "1Gi", "1e23456", true, true},
		{"long exponent", "spec", "1e-99999", "", false, false},
		{"key in upper case", "SPEC", "1e-99999", "", false, false},
		{"long template", "spec", "1Gi", strings.Repeat("x", maxTemplate), false, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			text := fmt.Sprintf(`{"metadata":{"annotations":{"note":%q}},%q:{"resources":{"requests":{"storage":%q}}}}`,
				tt.note, tt.key, tt.size)
			v := &corev1.PersistentVolume{}
			v.Annotations = map[string]string{TemplateAnnotation: text, TransferAnnotation: `{"claim":` + text + `}`}
			c := TemplateOf(v)
			if read := c != nil; read != tt.template {
				t.Errorf("template read: %v, want %v", read, tt.template)
			}
			if c != nil && c.Annotations["note"] != tt.note {
				t.Errorf("note is %q, want %q", c.Annotations["note"], tt.note)
			}
			if read := TransferOf(v).Claim != nil; read != tt.transfer {
				t.Errorf("transfer read: %v, want %v", read, tt.transfer)
			}
		})
	}
}
