package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestLostIdentityNamesFileAndCommand(t *testing.T) {
	for _, tt := range []struct{ file, membership string }{
		{"cluster.json", ""}, {"cluster.json", "{"}, {"pki/tls.key", `{"format":1}`},
	} {
		c := config{Name: "n1", DataDir: t.TempDir()}
		files := map[string]string{"checkpoint": ""}
		if tt.membership != "" {
			files["cluster.json"] = tt.membership
		}
		for name, text := range files {
			if err := os.WriteFile(filepath.Join(c.DataDir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		_, _, err := loadIdentity(c)
		if err == nil || !strings.Contains(err.Error(), filepath.Join(c.DataDir, tt.file)) ||
			!strings.Contains(err.Error(), "--replace n1") {
			t.Errorf("%+v: %v, want an error that names the file and --replace", tt, err)
		}
	}
}
