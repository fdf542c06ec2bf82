package volumes

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/testkit"
)

func TestUnreadableRecordBlocksOnlyItsVolume(t *testing.T) {
	content := func(text string) func(string) error {
		return func(path string) error { return os.WriteFile(path, []byte(text), 0o600) }
	}
	tests := []struct {
		name   string
		create func(path string) error
	}{
		{"incomplete", content("{")},
		{"no volume", content("null")},
		{"no users", content(`{"Volume":{"Name":"bad","Driver":"test"}}`)},
		{"another volume's", content(`{"Volume":{"Name":"old","Driver":"test"},"Uses":{"a":{}}}`)},
		{"a directory", func(path string) error { return os.Mkdir(path, 0o700) }},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			d := &driver{}
			reopen := withDriver(t, d)
			s := reopen()
			must(s.Apply(t.Context(), claim("a", "old")))(t)
			noError(t, tt.create(s.records.path("bad")))
			s = reopen()

			must(s.Apply(t.Context(), claim("b", "new")))(t)
			noError(t, s.Remove(t.Context(), "a"))

			if pods := must(s.List())(t); !slices.Equal(pods, []string{"b"}) {
				t.Errorf("the pods are %v, want b", pods)
			}
			if stats := must(s.Stats(t.Context(), "b"))(t); len(stats) != 1 {
				t.Errorf("the statistics are %v, want those of one volume", stats)
			}
			used, inUseErr := s.InUse()
			if len(used) != 1 || used[0].Name != "new" {
				t.Errorf("in use: %v, want the volume new", used)
			}
			_, applyErr := s.Apply(t.Context(), claim("c", "bad"))
			_, holdErr := s.Hold(t.Context(), "bad")
			for call, err := range map[string]error{"InUse": inUseErr, "Apply": applyErr, "Hold": holdErr} {
				if err == nil || !strings.Contains(err.Error(), s.records.path("bad")) {
					t.Errorf("%s returned %v, want an error that names the record", call, err)
				}
			}
			const want = "stage old, publish to a old, stage new, publish to b new, unpublish old, unstage old, stats new"
			if got := d.took(); got != want {
				t.Errorf("the driver's calls are %q, want %q", got, want)
			}
		})
	}
}

func TestPodOfAnUnreadableRecordStaysUntilAReboot(t *testing.T) {
	testkit.NeedsRoot(t)
	reopen := withDriver(t, &driver{})
	s := reopen()
	detachAtEnd(t, s)
	target := must(s.Apply(t.Context(), claim("a", "pv")))(t)["v"]
	noError(t, unix.Mount("tmpfs", target, "tmpfs", 0, "size=4096"), os.WriteFile(s.records.path("pv"), nil, 0o600))

	if err := s.Remove(t.Context(), "a"); err == nil || !strings.Contains(err.Error(), s.records.path("pv")) || !mounted(target) {
		t.Errorf("Remove returned %v, want an error that names the record, and the mount to stay", err)
	}

	noError(t, unix.Unmount(target, 0), os.RemoveAll(s.opts.RunDir))
	noError(t, reopen().Remove(t.Context(), "a"))
}

// TestStagingDirectoryOfAnUnreadableRecordIsNotShared: unstaging the second volume would take the storage from the pods of the first.
func TestStagingDirectoryOfAnUnreadableRecordIsNotShared(t *testing.T) {
	s := open(t)
	second := Persistent{Name: "second", Driver: "csi.test", Handle: "shared"}
	taken := must(s.layout.stageDir(second, true, nil))(t)
	const description = `{"driverName":"csi.test","specVolID":"first","volumeHandle":"shared"}`
	noError(t,
		os.MkdirAll(taken, 0o750),
		os.WriteFile(filepath.Join(filepath.Dir(taken), DescriptionFile), []byte(description), 0o600),
		os.WriteFile(s.records.path("first"), nil, 0o600),
	)
	if got := must(s.layout.stageDir(second, true, nil))(t); got == taken {
		t.Errorf("both volumes are staged at %s", got)
	}
}
