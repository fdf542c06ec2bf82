package images

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

func TestInspect(t *testing.T) {
	b := newBench(t)
	spec := two()
	spec.Healthcheck = &testimage.Healthcheck{Test: []string{"CMD", "/app", "ping"}, Interval: time.Second, Retries: 4}
	b.push(t, "app:1", spec)
	name := b.host + "/app:1"
	if _, err := b.Inspect(name); !errors.Is(err, apierr.ErrNotFound) {
		t.Errorf("before the pull: %v", err)
	}
	want := Details{
		Image: must(b.Pull(t.Context(), name))(t), OS: "linux", Architecture: runtime.GOARCH,
		Labels:      spec.Labels,
		Healthcheck: &Healthcheck{Test: spec.Healthcheck.Test, Interval: time.Second, Retries: 4},
		Users:       []Account{{Name: "root"}, {Name: "web", ID: 1000, GID: 1000}},
		Groups:      []Account{{Name: "root"}, {Name: "logs", ID: 7}},
	}
	if diff := cmp.Diff(want, must(b.Inspect(name))(t)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestFilesOfAHostileImage(t *testing.T) {
	outside := t.TempDir()
	secret := filepath.Join(outside, "passwd")
	write := func(file, text string) error {
		return errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(text), 0o600))
	}
	if err := write(secret, "the host's"); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name          string
		make          func(passwd string) error
		want, refusal string
	}{
		{"a file of the lower layer", func(string) error { return nil }, "lower", ""},
		{"a long file", func(p string) error { return write(p, strings.Repeat("x", 100)) }, "xxxxxxxxxx", ""},
		{"a link within the image", func(p string) error { return os.Symlink("/other", p) }, "other", ""},
		{"a link to the host", func(p string) error { return os.Symlink(secret, p) }, "", ""},
		{"a link that climbs", func(p string) error { return os.Symlink(strings.Repeat("../", 20)+secret, p) }, "", ""},
		{"a directory that is a link to the host", func(p string) error {
			return errors.Join(os.Remove(filepath.Dir(p)), os.Symlink(outside, filepath.Dir(p)))
		}, "", ""},
		{"a loop", func(p string) error { return os.Symlink("passwd", p) }, "", "too many symbolic links"},
		{"a pipe", func(p string) error { return unix.Mkfifo(p, 0o600) }, "", "not a regular file"},
		{"a directory", func(p string) error { return os.Mkdir(p, 0o700) }, "", "not a regular file"},
	} {
		upper, lower := t.TempDir(), t.TempDir()
		err := errors.Join(write(lower+"/etc/passwd", "lower"), write(lower+"/other", "other"), os.Mkdir(upper+"/etc", 0o700),
			tt.make(upper+"/etc/passwd"))
		if err != nil {
			t.Fatal(err)
		}
		got, err := Image{Layers: []string{upper, lower}}.readFile("/etc/passwd", 10)
		if got != tt.want || (err == nil) != (tt.refusal == "") || err != nil && !strings.Contains(err.Error(), tt.refusal) {
			t.Errorf("%s: got %q, %v; want %q, %q", tt.name, got, err, tt.want, tt.refusal)
		}
	}
}

func TestMalformedAccountsAreSkipped(t *testing.T) {
	got := accounts("#a:x:1:1\n\nshort:x:1\nword:x:no:1\nbig:x:1:4294967296\nlow:x:-1:1\n\xff:x:1:1\n:x:1:1\n good:x:2:3\r\n", 2)
	if diff := cmp.Diff([]Account{{Name: "good", ID: 2, GID: 3}}, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
