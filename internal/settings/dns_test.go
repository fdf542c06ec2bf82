package settings

import (
	"fmt"
	"os"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestDNSForward(t *testing.T) {
	const refused = "map[]"
	tests := []struct{ name, text, want string }{
		{"the usual port", "home.arpa=192.168.1.1", "map[home.arpa:[192.168.1.1:53]]"},
		{"two resolvers", "Lan.=[fd00::1]:5353, lan=fd00::2\nts.net=127.0.0.1\n",
			"map[lan:[[fd00::1]:5353 [fd00::2]:53] ts.net:[127.0.0.1:53]]"},
		{"no resolver", "lan", refused},
		{"a name for a resolver", "lan=router", refused},
		{"port 0", "lan=10.0.0.1:0", refused},
		{"an unspecified address", "lan=0.0.0.0", refused},
		{"a wildcard", "ok=10.0.0.1,*.lan=10.0.0.1", refused},
		{"the root", ".=10.0.0.1", refused},
		{"too many", strings.Repeat("lan=10.0.0.1,", 65), refused},
	}
	for _, tt := range tests {
		m := &corev1.ConfigMap{Data: map[string]string{"dns-forward": tt.text}}
		got, _ := Of(m).DNSForward.Resolvers()
		if errs := Check(m); fmt.Sprint(got) != tt.want || (len(errs) > 0) != (tt.want == refused) {
			t.Errorf("%s: %q gives %v and the errors %v, want %s", tt.name, tt.text, got, errs, tt.want)
		}
	}
}

func TestExampleOfDNSForward(t *testing.T) {
	text, err := os.ReadFile("../../docs/reference/network.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "\n### Forwarding by domain\n")
	checkExample(t, section)
}
