package volumesnapshot

import (
	"bytes"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

func TestDefinitionsAreUnchanged(t *testing.T) {
	const name = "github.com/kubernetes-csi/external-snapshotter/client/v8"
	list := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Dir}}", name)
	list.Stderr = t.Output()
	module, err := list.Output()
	if err != nil {
		t.Fatal(err)
	}
	files, err := fs.Glob(definitions, "definitions/*")
	if err != nil || len(files) != len(snapshots.Resources()) {
		t.Fatalf("the embedded files are %v, %v", files, err)
	}
	for _, file := range files {
		original := filepath.Join(strings.TrimSpace(string(module)), "config/crd", path.Base(file))
		want, err := os.ReadFile(original)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := definitions.ReadFile(file); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s differs from the module's file (%v): copy %s", file, err, original)
		}
	}
	for _, resource := range snapshots.Resources() {
		if crd, err := definitionOf(resource); err != nil || crd.Name != resource {
			t.Errorf("the definition of %s: %v, %v", resource, crd, err)
		}
	}
}
