package reference

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestLinks checks the links between the pages, and that the manual's index has every page.
func TestLinks(t *testing.T) {
	root := Root(t)
	pages := map[string]string{}
	for _, pattern := range []string{"*.md", "docs/*.md", "docs/*/*.md", "examples/*/*.md", "bench/*.md"} {
		files, _ := filepath.Glob(filepath.Join(root, pattern))
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			pages[file] = regexp.MustCompile("(?s)```.*?```").ReplaceAllString(string(text), "")
		}
	}
	indexed := map[string]bool{}
	index := filepath.Join(root, "docs", "README.md")
	for file, text := range pages {
		for _, link := range regexp.MustCompile(`\]\(([^):#\s]*)(#[^)]*)?\)`).FindAllStringSubmatch(text, -1) {
			target := file
			if link[1] != "" {
				target = filepath.Join(filepath.Dir(file), link[1])
			}
			if _, err := os.Stat(target); err != nil || link[2] != "" && !hasHeading(pages[target], link[2][1:]) {
				t.Errorf("%s: the link %s%s leads nowhere", strings.TrimPrefix(file, root+"/"), link[1], link[2])
			}
			indexed[target] = indexed[target] || file == index
		}
	}
	for file := range pages {
		if strings.HasPrefix(file, filepath.Dir(index)) && file != index && !indexed[file] {
			t.Errorf("docs/README.md has no link to %s", strings.TrimPrefix(file, root+"/"))
		}
	}
}

func hasHeading(page, anchor string) bool {
	dropped := regexp.MustCompile(`[^\pL\pN _-]`)
	for _, m := range regexp.MustCompile(`(?m)^#+ (.*)`).FindAllStringSubmatch(page, -1) {
		if strings.ReplaceAll(dropped.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-") == anchor {
			return true
		}
	}
	return false
}
