package patch

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api"
)

func TestOnlyThePatchCanHaveALongExponent(t *testing.T) {
	current := &corev1.Pod{}
	current.UID = "1e234567-0000-4000-8000-000000000000"
	for _, tt := range []struct{ name, patch, says string }{
		{"a wrong type", `{"spec": {"priority": "x"}}`, "unrecognized type"},
		{"a long exponent", `{"spec": {"overhead": {"cpu": "1e-99999"}}}`, "at most four digits"},
		{"with an escape", `{"spec": {"overhead": {"cpu": "1\u0065-99999"}}}`, "at most four digits"},
	} {
		_, err := strategic(&corev1.Pod{}, current, []byte(tt.patch), api.ValidateIgnore)
		if err == nil || !strings.Contains(err.Error(), tt.says) {
			t.Errorf("%s: got %v, want %q", tt.name, err, tt.says)
		}
	}
}

func TestHugeQuantitiesAreNotStored(t *testing.T) {
	for text, refused := range map[string]bool{"8Ei": false, "1e99": false, "1000e324": true, "-1000000000000000001e90": true} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{Overhead: corev1.ResourceList{"cpu": resource.MustParse(text)}}}
		if err := CheckValues(&api.Kind{Version: "v1", Kind: "Pod"}, pod); (err != nil) != refused {
			t.Errorf("%s: got %v, want a refusal: %v", text, err, refused)
		}
	}
}
