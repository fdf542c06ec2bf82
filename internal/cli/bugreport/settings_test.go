package bugreport

import (
	"os"
	"regexp"
	"slices"
	"testing"
)

// TestEverySettingIsClassified reminds the author of a new setting to decide whether a report may show its value.
func TestEverySettingIsClassified(t *testing.T) {
	withheld := []string{"ingress-acme-ca", "ingress-acme-email", "registries"}
	row := regexp.MustCompile("(?m)^\\| `([a-z-]+)` ")
	for _, page := range []string{"cluster.md", "controld.md", "noded.md"} {
		text, err := os.ReadFile("../../../docs/reference/" + page)
		if err != nil {
			t.Fatal(err)
		}
		rows := row.FindAllStringSubmatch(string(text), -1)
		if len(rows) == 0 {
			t.Errorf("%s lists no settings", page)
		}
		for _, match := range rows {
			if name := match[1]; harmlessSetting(name) == slices.Contains(withheld, name) {
				t.Errorf("the setting %s of %s must be either in harmlessSetting or in this test's list", name, page)
			}
		}
	}
}
