package nodeconfig

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/runtime/images"
)

func TestRegistryOfTheNode(t *testing.T) {
	file := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte("open sesame\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg := images.Config{Registries: map[string]images.Registry{}}
	err := registry{Mirrors: []string{"http://m.test"}, Username: "ann", PasswordFile: file}.addTo(&cfg, "a.test")
	if want := []images.Auth{{For: "a.test", Username: "ann", Password: "open sesame"}}; err != nil || !slices.Equal(cfg.Logins, want) ||
		len(cfg.Registries["a.test"].Mirrors) != 1 {
		t.Errorf("got %+v, %v", cfg, err)
	}
	for want, r := range map[string]registry{
		"mirrors[0] must be a URL": {Mirrors: []string{"m.test"}}, "contains no PEM certificate": {CAFile: file},
		"set both": {Username: "ann"}, "password-file: open": {Username: "ann", PasswordFile: file + "x"},
	} {
		if err := r.addTo(&cfg, "a.test"); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%+v: got %v, want %q", r, err, want)
		}
	}
}
