package volumes

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestOneBadVolumeDoesNotStopTheRebuild(t *testing.T) {
	const (
		ofPod   = "pods/a/volumes/" + csiPlugin + "/bad/" + DescriptionFile
		staging = stagingRoot + "/csi.test/"
	)
	described := func(name, handle string) string {
		return fmt.Sprintf(`{"driverName":"csi.test","specVolID":%q,"volumeHandle":%q}`, name, handle)
	}
	tests := []struct {
		name string
		// files has the contents by their paths below Options.Mounts.
		files    map[string]string
		reported string
	}{
		{"a pod's description is unreadable", map[string]string{ofPod + "/file": ""}, "is a directory"},
		{"a staged description is unreadable", map[string]string{staging + "bad/" + DescriptionFile + "/file": ""}, "is a directory"},
		{"a description has no handle", map[string]string{ofPod: described("bad", "")}, "names no volume"},
		{"two volumes have one name", map[string]string{
			ofPod: described("bad", "new"), staging + "bad/" + DescriptionFile: described("bad", "old"),
		}, "another volume has the name"},
		{"the staging directories are taken", map[string]string{
			ofPod:                              described("bad", "h"),
			staging + "bad/" + DescriptionFile: described("x", "x"),
			staging + hash("h") + "/" + DescriptionFile: described("y", "y"),
		}, "belong to other volumes"},
		{"a record cannot be written", map[string]string{ofPod: described(strings.Repeat("n", 255), "h")}, "nnn"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			opts := open(t).opts
			var log strings.Builder
			opts.Log = slog.New(slog.NewTextHandler(&log, nil))
			tt.files["pods/b/volumes/"+csiPlugin+"/good/"+DescriptionFile] = described("good", "good")
			for name, content := range tt.files {
				path := filepath.Join(opts.Mounts, name)
				noError(t, os.MkdirAll(filepath.Dir(path), 0o750), os.WriteFile(path, []byte(content), 0o600))
			}

			s := must(Open(opts))(t)

			if used := must(s.InUse())(t); !slices.ContainsFunc(used, func(v Persistent) bool { return v.Name == "good" }) {
				t.Errorf("in use: %v, want the good volume too", used)
			}
			if !strings.Contains(log.String(), tt.reported) {
				t.Errorf("the log has %q, want %q", log.String(), tt.reported)
			}
			for name := range tt.files {
				must(os.Stat(filepath.Join(opts.Mounts, name)))(t)
			}
		})
	}
}

func TestUnreadableRecordDoesNotStopOpen(t *testing.T) {
	s := open(t)
	noError(t, os.WriteFile(s.records.path("bad"), []byte("{"), 0o600))
	must(Open(s.opts))(t)
}
