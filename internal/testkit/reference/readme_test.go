package reference

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestReadmeQuotesTheBenchmark(t *testing.T) {
	pages := readPages(t, os.DirFS(Root(t)))
	rows := regexp.MustCompile(`\| ([\d.]+ \w+) \| (\w+): ([\d.]+ \w+) \|`).FindAllStringSubmatch(pages["README.md"], -1)
	if len(rows) != 3 {
		t.Fatalf("the README has the figures %q, want three", rows)
	}
	for _, row := range rows {
		_, section, _ := strings.Cut(pages["docs/reference/performance.md"], "\n## Beside "+row[2])
		section, _, _ = strings.Cut(section, "\n## ")
		if !strings.Contains(strings.Join(strings.Fields(section), " "), "| "+row[1]+" | "+row[3]+" |") {
			t.Errorf("the README has %s: copy the present figures from docs/reference/performance.md", row[0])
		}
	}
}
