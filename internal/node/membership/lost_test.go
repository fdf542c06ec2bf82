package membership

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/node/nodeconfig"
)

func TestLostIdentityNamesFileAndCommand(t *testing.T) {
	for _, tt := range []struct{ file, membership string }{
		{"cluster.json", ""}, {"cluster.json", "{"}, {"pki/tls.key", `{"format":1}`},
	} {
		c := nodeconfig.Config{Name: "n1", DataDir: t.TempDir()}
		files := map[string]string{"checkpoint": ""}
		if tt.membership != "" {
			files["cluster.json"] = tt.membership
		}
		for name, text := range files {
			if err := os.WriteFile(filepath.Join(c.DataDir, name), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		_, _, err := Load(c, slog.New(slog.DiscardHandler))
		if err == nil || !strings.Contains(err.Error(), filepath.Join(c.DataDir, tt.file)) ||
			!strings.Contains(err.Error(), "--replace n1") {
			t.Errorf("%+v: %v, want an error that names the file and --replace", tt, err)
		}
	}
}
