package archtest

import (
	"strings"
	"testing"
)

func TestOneWayToVolumes(t *testing.T) {
	for _, tt := range []struct {
		name, statement string
		wantRefused     bool
	}{
		{"a lookup", `get(ctx, claim.Spec.VolumeName)`, true},
		{"a key", `_ = Key{Name: c.Spec.VolumeName}`, true},
		{"through a variable", `name := c.Spec.VolumeName`, true},
		{"through the spec", `_ = volumes[spec.VolumeName]`, true},
		{"a path", `get(fmt.Sprintf("volumes/%s", c.Spec.VolumeName))`, true},

		{"a comparison", `_ = c.Spec.VolumeName == ""`, false},
		{"an assignment", `c.Spec.VolumeName = v.Name`, false},
		{"a message", `fmt.Errorf("volume %q not found", c.Spec.VolumeName)`, false},
		{"the volume of a pod", `get(ref.FileKeyRef.VolumeName)`, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			found, err := Check(tree("internal/api/t.go", "package x\nfunc f() {\n"+tt.statement+"\n}\n"), small())
			if err != nil {
				t.Fatal(err)
			}
			refused := len(found) == 1 && strings.Contains(found[0], "use claims.VolumeOf")
			if refused != tt.wantRefused || len(found) > 0 && !refused {
				t.Errorf("%s: found %q, want a refusal: %v", tt.statement, found, tt.wantRefused)
			}
		})
	}
}
