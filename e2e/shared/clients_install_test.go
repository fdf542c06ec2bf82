package shared

import (
	"context"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// makeIn runs make in the project's directory with no Go available, so that bin/ is
// used as it is.
func makeIn(t *testing.T, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "make", append([]string{"GO=no-such-program"}, args...)...)
	cmd.Dir = "../.."
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd.Args, err, out)
	}
	return string(out)
}

// TestInstall installs into a temporary directory, with a prefix that systemd does not
// search; e2e/systemd tests the other prefixes. Uninstalling must remove every file.
func TestInstall(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ prefix, systemd, networkManager string }{
		{"/usr/local", "/usr/local/lib/systemd", "/etc/NetworkManager"},
		{"/usr", "/usr/lib/systemd", "/usr/lib/NetworkManager"},
		{"/opt/wherry", "/etc/systemd", "/etc/NetworkManager"},
	} {
		dir := t.TempDir()
		args := []string{"DESTDIR=" + dir, "PREFIX=" + tt.prefix}
		makeIn(t, append(args, "install")...)
		want := []string{"/etc/needrestart/conf.d/wherry.conf", tt.networkManager + "/conf.d/50-wherry.conf"}
		for below, files := range map[string]string{
			tt.prefix + "/bin/": "controld noded ingressd wherry podshim podrun",
			tt.prefix + "/share/": "bash-completion/completions/wherry zsh/site-functions/_wherry fish/vendor_completions.d/wherry.fish " +
				"man/man1/wherry.1.gz man/man8/controld.8.gz man/man8/noded.8.gz doc/wherry/copyright " +
				"wherry/controld.yaml wherry/noded.yaml wherry/files",
			tt.systemd + "/": "system/controld.service system/noded.service system/wherry-pods.service system-generators/wherry " +
				"system/wherry-stop-order.target " +
				"network/05-wherry.network networkd.conf.d/50-wherry.conf",
		} {
			for file := range strings.FieldsSeq(files) {
				want = append(want, below+file)
			}
		}
		slices.Sort(want)
		if got := slices.Sorted(slices.Values(filesIn(t, dir))); !slices.Equal(got, want) {
			t.Errorf("PREFIX=%s: installed are\n%s\nwant\n%s", tt.prefix, strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
		unitsFindPrograms(t, dir, tt.systemd+"/system")
		completion := filepath.Join(dir, tt.prefix, "share/bash-completion/completions/wherry")
		if out, err := exec.CommandContext(t.Context(), "bash", "-n", completion).CombinedOutput(); err != nil {
			t.Errorf("completion for bash: %v\n%s", err, out)
		}
		makeIn(t, append(args, "uninstall")...)
		if left := filesIn(t, dir); len(left) > 0 {
			t.Errorf("PREFIX=%s: make uninstall left %s", tt.prefix, left)
		}
	}
}

// filesIn lists the files below a directory, as absolute paths relative to that
// directory.
func filesIn(t *testing.T, dir string) []string {
	t.Helper()
	var out []string
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			out = append(out, strings.TrimPrefix(path, dir))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// unitsFindPrograms checks that the Wherry programs that the units start exist at the
// given paths and are executable.
func unitsFindPrograms(t *testing.T, dir, units string) {
	t.Helper()
	found := 0
	for _, u := range filesIn(t, filepath.Join(dir, units)) {
		b, err := os.ReadFile(filepath.Join(dir, units, u))
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(b)) {
			key, value, _ := strings.Cut(line, "=")
			program := strings.TrimLeft(strings.TrimSpace(value), "-+!@:")
			program, _, _ = strings.Cut(program, " ")
			if !strings.HasPrefix(key, "Exec") || !slices.Contains([]string{"controld", "noded", "wherry"}, filepath.Base(program)) {
				continue
			}
			found++
			if info, err := os.Stat(filepath.Join(dir, program)); err != nil || info.Mode().Perm()&0o111 != 0o111 {
				t.Errorf("%s starts %s: %v", u, program, err)
			}
		}
	}
	if found < 2 {
		t.Errorf("only %d programs are started by units", found)
	}
}
