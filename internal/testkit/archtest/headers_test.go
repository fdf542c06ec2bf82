package archtest

import (
	"strings"
	"testing"
)

func TestUnlimitedHeaders(t *testing.T) {
	for code, refused := range map[string]bool{
		"&http.Transport{}":                          true,
		"&http.Transport{DisableKeepAlives: true}":   true,
		"&http.Transport{MaxResponseHeaderBytes: 1}": false,
	} {
		found, err := Check(tree("internal/api/t.go", "package x\nimport \"net/http\"\nvar _ = "+code+"\n"), small())
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(strings.Join(found, "\n"), limitHeaders); got != refused {
			t.Errorf("%s: refused: %t, want %t; found %q", code, got, refused, found)
		}
	}
}
