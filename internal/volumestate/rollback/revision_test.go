package rollback

import (
	"errors"
	"testing"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/wherry-project/wherry/internal/base/quantities"
)

func TestCostlyRevisionIsNotRead(t *testing.T) {
	r := &appsv1.ControllerRevision{}
	r.Data.Raw = []byte(`{"spec":{"template":{"spec":{"overhead":{"cpu":"1e-99999"}}}}}`)
	if _, err := RevisionTemplate(r); !errors.Is(err, quantities.ErrExponent) {
		t.Errorf("revision %s: got %v, want %v", r.Data.Raw, err, quantities.ErrExponent)
	}
}
