package podworker

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestEnvValue(t *testing.T) {
	for _, tt := range []struct {
		name string
		text string
		want string
	}{
		{"comments and the first value", "# remark\n\n  K='a $b \\n' # yes\r\nK='later'", `"a $b \\n" true <nil>`},
		{"values span lines", "A='x\nK=\n'\nK='1\n2'", `"1\n2" true <nil>`},
		{"blank after the equals sign", "A= 'x\nK= 'y'", `"" true <nil>`},
		{"missing key", "KK='x'\n", `"" false <nil>`},
		{"no quotes", "A='\n'\nK=hush", "line 3 must"},
		{"blank after the key", "K ='hush'", "line 1 must"},
		{"unclosed quote", "K='hush", "line 1 must"},
		{"text after the quote", "K='hush'x", "line 1 must"},
		{"no assignment", "\nhush", "line 2 must"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			value, ok, err := envValue(tt.text, "K")
			if got := fmt.Sprintf("%q %v %v", value, ok, err); !strings.Contains(got, tt.want) || strings.Contains(got, "hush") {
				t.Errorf("%q: %s, want %s", tt.text, got, tt.want)
			}
		})
	}
}

func TestFileVariable(t *testing.T) {
	ref := &corev1.FileKeySelector{VolumeName: "v"}
	c := con("a")
	c.Env = []corev1.EnvVar{{Name: "A", ValueFrom: &corev1.EnvVarSource{FileKeyRef: ref}}}
	p := podOf(corev1.RestartPolicyAlways, c)
	p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}}
	w, _ := lone(t, p)
	if err := w.volumes.apply(t.Context(), w.record); err != nil || w.volumes.paths()["v"] == "" {
		t.Fatalf("a volume that no container mounts: %v, %v", w.volumes.paths(), err)
	}
	in := func(name string) string { return filepath.Join(w.volumes.paths()["v"], name) }
	if err := errors.Join(os.MkdirAll(in(""), 0o700), os.WriteFile(in("env"), []byte("K='mine'"), 0o600),
		os.WriteFile(in("../other"), []byte("K='secret'"), 0o600), os.WriteFile(in("big"), make([]byte, maxEnvFile+1), 0o600),
		os.Symlink("env", in("link")), os.Symlink("../other", in("up")), os.Symlink(in("../other"), in("absolute")),
		syscall.Mkfifo(in("pipe"), 0o600)); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name      string
		path, key string
		optional  bool
		want      string
	}{
		{"file", "env", "K", false, "mine true <nil>"},
		{"link in the volume", "link", "K", false, "mine true <nil>"},
		{"missing key", "env", "L", false, "no such key"},
		{"missing optional key", "env", "L", true, " false <nil>"},
		{"missing optional file", "none", "K", true, " false <nil>"},
		{"relative link out of the volume", "up", "K", false, "no such file"},
		{"absolute link out of the volume", "absolute", "K", false, "no such file"},
		{"pipe", "pipe", "K", true, "regular file"},
		{"too large", "big", "K", true, "at most"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			ref.Path = tt.path
			ref.Key = tt.key
			ref.Optional = &tt.optional
			value, ok, err := sourcesOf(t, w).variable(&c, c.Env[0], newEnvironment())
			if got := fmt.Sprintf("%s %v %v", value, ok, err); !strings.Contains(got, tt.want) {
				t.Errorf("key %s of %s: %s, want %s", tt.key, tt.path, got, tt.want)
			}
		})
	}
	if err := os.WriteFile(in("big"), append([]byte("K='v'\n"), make([]byte, maxEnvFile-6)...), 0o600); err != nil {
		t.Fatal(err)
	}
	c.Env = slices.Repeat(c.Env, maxEnvRead/maxEnvFile+1)
	if _, err := sourcesOf(t, w).environment(&c, nil); err == nil || !strings.Contains(err.Error(), "would read more than") {
		t.Errorf("many variables from a large file: %v", err)
	}
}
