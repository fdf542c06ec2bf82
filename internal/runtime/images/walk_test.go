package images

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testkit"
)

func TestWalk(t *testing.T) {
	testkit.NeedsRoot(t)
	dir := t.TempDir()
	cmd := exec.Command("sh", "-ec", `mkdir -p low/data/merged low/data/opaque low/data/gone up/data/merged up/data/opaque
		touch low/data/both up/data/both low/data/merged/a up/data/merged/b low/data/opaque/old up/data/opaque/new low/data/gone/x
		mknod up/data/gone c 0 0; ln -s /etc up/data/out; ln -s ../../../data/merged up/link`)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if err := setOpaque(dir + "/up/data/opaque"); err != nil {
		t.Fatal(err)
	}
	img := Image{Layers: []string{dir + "/up", dir + "/low"}}
	for _, tt := range []struct{ name, dir, want string }{
		{"layers", "/data", ".=up both=up merged=up merged/a=low merged/b=up opaque=up opaque/new=up out=up"},
		{"a link within the image", "/link", ".=up a=low b=up"},
		{"a link to a directory of the node", "/data/out", ""},
		{"deleted", "/data/gone", ""},
		{"a file", "/data/both", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var got []string
			err := img.Walk(tt.dir, func(name, file string) error {
				layer, _, _ := strings.Cut(strings.TrimPrefix(file, dir+"/"), "/")
				got = append(got, name+"="+layer)
				return nil
			})
			if err != nil || strings.Join(got, " ") != tt.want {
				t.Errorf("%s: got %v, %v; want %s", tt.dir, got, err, tt.want)
			}
		})
	}
}
