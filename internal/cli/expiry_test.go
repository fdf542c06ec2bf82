package cli

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/cluster/bootstrap"
	"github.com/wherry-project/wherry/internal/pki"
)

func TestExpiryOfTheKubeconfig(t *testing.T) {
	ca, err := pki.NewAuthority("test", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	for days, want := range map[int]string{0: "", 334: "", 336: " expires on ", 366: " expired on ", -365: " is not valid before "} {
		admin := bootstrap.Admin{File: filepath.Join(t.TempDir(), "config"),
			Servers: []bootstrap.Server{{Name: "a", URL: "https://127.0.0.1:1"}}}
		if err := admin.Write(ca, pki.EncodeCertificate(ca.Certificate().Raw), time.Now().AddDate(0, 0, -days)); err != nil {
			t.Fatal(err)
		}
		_, got, _ := execute("", "cluster", "members", "--kubeconfig", admin.File, "--grpc-address", "127.0.0.1:1")
		if want == "" && strings.Contains(got, "Warning") {
			t.Errorf("after %d days: %s", days, got)
		}
		if want != "" && (strings.Count(got, want) != 1 || !strings.Contains(got, "cluster kubeconfig >~/.kube/new && mv ")) {
			t.Errorf("after %d days: %q, want %q once, with the remedy", days, got, want)
		}
	}
}
