package api_test

import (
	"bytes"
	"errors"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/quantities"
)

func TestLongExponents(t *testing.T) {
	gvk := corev1.SchemeGroupVersion.WithKind("ResourceQuota")
	// The placeholder has the length of the texts that replace it.
	const placeholder = "123456789012"
	quota := &corev1.ResourceQuota{
		ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"commit": "1e23456"}},
		Spec:       corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{"cpu": resource.MustParse(placeholder)}},
	}
	asJSON, jsonErr := api.EncodeJSON(quota)
	wrapped, anyErr := api.ToAny(quota)
	if err := errors.Join(jsonErr, anyErr); err != nil {
		t.Fatal(err)
	}
	message := wrapped.GetValue()
	for quantity, want := range map[string]error{
		placeholder:    nil,
		"1000000e-300": nil,
		"1e-999999999": quantities.ErrExponent,
		"1.E-99999999": quantities.ErrExponent,
		"1e3294967297": quantities.ErrExponent, // is negative as an int32
	} {
		with := func(encoded []byte) []byte { return bytes.Replace(encoded, []byte(placeholder), []byte(quantity), 1) }
		for name, decode := range map[string]func(*corev1.ResourceQuota) error{
			"JSON": func(into *corev1.ResourceQuota) error {
				_, err := api.DecodeJSON(with(asJSON), gvk, into, api.ValidateWarn)
				return err
			},
			"JSON without validation": func(into *corev1.ResourceQuota) error {
				_, err := api.DecodeJSON(with(asJSON), gvk, into, api.ValidateIgnore)
				return err
			},
			"protobuf": func(into *corev1.ResourceQuota) error {
				return api.DecodeProtobuf(api.WrapProtobuf(gvk, with(message)), gvk, into)
			},
			"Any": func(into *corev1.ResourceQuota) error {
				wrapped.Value = with(message)
				return api.FromAny(wrapped, into)
			},
		} {
			got := &corev1.ResourceQuota{}
			err := decode(got)
			refused := err != nil && bytes.Contains([]byte(err.Error()), []byte(quantities.ErrExponent.Error()))
			if refused != (want != nil) || (want == nil && got.Labels["commit"] != "1e23456") {
				t.Errorf("%s in %s: got %v with the labels %v, want %v", quantity, name, err, got.Labels, want)
			}
		}
	}
}
