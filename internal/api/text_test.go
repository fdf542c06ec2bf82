package api_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
)

// TestInvalidTextIsRepaired has strings that would end every session of the pod's node, or make each write of its status invalid.
func TestInvalidTextIsRepaired(t *testing.T) {
	for _, tt := range []struct {
		name string
		set  func(p *corev1.Pod, text string)
	}{
		{"a field in a list", func(p *corev1.Pod, text string) {
			p.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: text}}
		}},
		{"a field manager", func(p *corev1.Pod, text string) { p.ManagedFields = []metav1.ManagedFieldsEntry{{Manager: text}} }},
		{"an optional field", func(p *corev1.Pod, text string) { p.Spec.RuntimeClassName = &text }},
		{"a list of strings", func(p *corev1.Pod, text string) { p.Finalizers = []string{"a", text} }},
		{"a value of a map", func(p *corev1.Pod, text string) { p.Annotations = map[string]string{"a": text, "b": "b"} }},
		{"a key of a map", func(p *corev1.Pod, text string) {
			p.Spec.Overhead = corev1.ResourceList{corev1.ResourceName(text): resource.MustParse("1")}
		}},
	} {
		var sent, got, want corev1.Pod
		tt.set(&sent, "a\xffb")
		tt.set(&want, "a\uFFFDb")
		transmit(t, &sent, &got)
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tt.name, diff)
		}
	}
}

func TestBinaryDataIsNotRepaired(t *testing.T) {
	data := map[string]string{"key": "\xff"}
	var secret corev1.Secret
	transmit(t, &corev1.Secret{StringData: data, Data: map[string][]byte{"key": {0xff}}}, &secret)
	var configMap corev1.ConfigMap
	transmit(t, &corev1.ConfigMap{Data: data}, &configMap)
	if got := secret.StringData["key"] + string(secret.Data["key"]) + configMap.Data["key"]; got != "\xff\xff\xff" {
		t.Errorf("stringData, data and a ConfigMap's data are %q, want each unchanged", got)
	}
}

// transmit encodes an object as protobuf and decodes it again.
func transmit(t *testing.T, sent, received api.Object) {
	t.Helper()
	message, err := api.ToAny(sent)
	if err == nil {
		err = api.FromAny(message, received)
	}
	if err != nil {
		t.Fatal(err)
	}
}
