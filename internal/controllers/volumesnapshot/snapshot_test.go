package volumesnapshot

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

func TestChooseClass(t *testing.T) {
	class := func(name, driver, isDefault string) *snapshots.Class {
		meta := metav1.ObjectMeta{Name: name, Annotations: map[string]string{defaultClass: isDefault}}
		return &snapshots.Class{ObjectMeta: meta, Driver: driver}
	}
	local := class("local", claims.LocalDriver, "true")
	second := class("second", claims.LocalDriver, "true")
	retained := class("retained", claims.LocalDriver, "false")
	foreign := class("foreign", "csi.example.com", "true")
	tuned := class("tuned", claims.LocalDriver, "")
	tuned.Parameters = map[string]string{"a": "b"}
	for _, tt := range []struct {
		name, named   string
		classes       []*snapshots.Class
		want, refusal string
	}{
		{"the driver's default", "", []*snapshots.Class{foreign, retained, local}, "local", ""},
		{"named", "retained", []*snapshots.Class{retained, local}, "retained", ""},
		{"no default", "", []*snapshots.Class{foreign, retained}, "", "has 0 default"},
		{"two defaults", "", []*snapshots.Class{local, second}, "", "has 2 default"},
		{"missing", "retained", []*snapshots.Class{local}, "", "does not exist"},
		{"of another driver", "foreign", []*snapshots.Class{foreign}, "", "another driver"},
		{"with parameters", "tuned", []*snapshots.Class{tuned}, "", "has parameters"},
	} {
		snap := snapshots.New("default", "s", "data")
		if tt.named != "" {
			snap.Spec.VolumeSnapshotClassName = &tt.named
		}
		got, err := chooseClass(snap, tt.classes)
		if err != nil && (tt.refusal == "" || !strings.Contains(err.Error(), tt.refusal)) || err == nil && got.Name != tt.want {
			t.Errorf("%s: got %v, %v; want %q or the error %q", tt.name, got, err, tt.want, tt.refusal)
		}
	}
}
