package outofservice

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestSet(t *testing.T) {
	other := []corev1.Taint{{Key: "gpu", Effect: corev1.TaintEffectNoExecute}}
	with := Set(Set(other, true), true)
	if without := Set(with, false); len(with) != 2 || !Has(with) || len(without) != 1 || Has(without) {
		t.Errorf("with the taint: %v; without: %v", with, without)
	}
	byHand := []corev1.Taint{{Key: corev1.TaintNodeOutOfService, Value: "nodeshutdown", Effect: corev1.TaintEffectNoExecute}}
	for _, wanted := range []bool{true, false} {
		if got := Set(byHand, wanted); len(got) != 1 || got[0] != byHand[0] || Has(got) {
			t.Errorf("wanted=%v: an administrator's taint became %v", wanted, got)
		}
	}
}
