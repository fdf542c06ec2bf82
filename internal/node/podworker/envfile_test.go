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
	for text, want := range map[string]string{
		"# remark\n\n  K='a $b \\n' # yes\r\nK='later'": `"a $b \\n" true <nil>`,
		"A='x\nK=\n'\nK='1\n2'":                         `"1\n2" true <nil>`,
		"A= 'x\nK= 'y'":                                 `"" true <nil>`,
		"KK='x'\n":                                      `"" false <nil>`,
		"A='\n'\nK=hush":                                "line 3 must",
		"K ='hush'":                                     "line 1 must",
		"K='hush":                                       "line 1 must",
		"K='hush'x":                                     "line 1 must",
		"\nhush":                                        "line 2 must",
	} {
		value, ok, err := envValue(text, "K")
		if got := fmt.Sprintf("%q %v %v", value, ok, err); !strings.Contains(got, want) || strings.Contains(got, "hush") {
			t.Errorf("%q: %s, want %s", text, got, want)
		}
	}
}

func TestFileVariable(t *testing.T) {
	ref := &corev1.FileKeySelector{VolumeName: "v"}
	c := con("a")
	c.Env = []corev1.EnvVar{{Name: "A", ValueFrom: &corev1.EnvVarSource{FileKeyRef: ref}}}
	p := podOf(corev1.RestartPolicyAlways, c)
	p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}}
	w, _ := lone(t, p)
	if err := w.makeVolumes(t.Context()); err != nil || w.state.volumes["v"] == "" {
		t.Fatalf("a volume that no container mounts: %v, %v", w.state.volumes, err)
	}
	in := func(name string) string { return filepath.Join(w.state.volumes["v"], name) }
	if err := errors.Join(os.MkdirAll(in(""), 0o700), os.WriteFile(in("env"), []byte("K='mine'"), 0o600),
		os.WriteFile(in("../other"), []byte("K='secret'"), 0o600), os.WriteFile(in("big"), make([]byte, maxEnvFile+1), 0o600),
		os.Symlink("env", in("link")), os.Symlink("../other", in("up")), os.Symlink(in("../other"), in("absolute")),
		syscall.Mkfifo(in("pipe"), 0o600)); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		path, key string
		optional  bool
		want      string
	}{
		{"env", "K", false, "mine true <nil>"}, {"link", "K", false, "mine true <nil>"},
		{"env", "L", false, "no such key"}, {"env", "L", true, " false <nil>"}, {"none", "K", true, " false <nil>"},
		{"up", "K", false, "no such file"}, {"absolute", "K", false, "no such file"},
		{"pipe", "K", true, "regular file"}, {"big", "K", true, "at most"},
	} {
		ref.Path, ref.Key, ref.Optional = tt.path, tt.key, &tt.optional
		value, ok, err := w.variable(&c, c.Env[0], newEnvironment())
		if got := fmt.Sprintf("%s %v %v", value, ok, err); !strings.Contains(got, tt.want) {
			t.Errorf("%+v: %s", tt, got)
		}
	}
	if err := os.WriteFile(in("big"), append([]byte("K='v'\n"), make([]byte, maxEnvFile-6)...), 0o600); err != nil {
		t.Fatal(err)
	}
	c.Env = slices.Repeat(c.Env, maxEnvRead/maxEnvFile+1)
	if _, err := w.environment(&c, nil); err == nil || !strings.Contains(err.Error(), "would read more than") {
		t.Errorf("many variables from a large file: %v", err)
	}
}
