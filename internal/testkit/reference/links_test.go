package reference

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// index is the manual's first page. The links below its headings are the navigation of the site: see scripts/site.py.
const index = "docs/README.md"

var (
	// notProse matches code blocks and comments.
	notProse = regexp.MustCompile("(?s)```.*?```|<!--.*?-->")
	// localLink matches the file and the anchor of a link without a scheme.
	localLink = regexp.MustCompile(`\]\(([^):#\s]*)(?:#([^)]*))?\)`)
	// otherLink matches the forms of links that neither this test nor scripts/site.py follows.
	otherLink = regexp.MustCompile(`(?m)\]\([^)\s]+ "|^\[[^]]+\]: \S|<(a href|img src)=`)
)

// TestLinks checks the links of all pages, and that the navigation has every page of the manual.
func TestLinks(t *testing.T) {
	for _, fault := range linkFaults(t, os.DirFS(Root(t))) {
		t.Error(fault)
	}
}

func TestLinkFaults(t *testing.T) {
	const listed = "# Manual\n\n## Use\n\n[A](a.md)"
	for _, c := range []struct{ name, index, page, want string }{
		{"good links", listed, "# A\n## `B`: c-d\n[x](#b-c-d) [x](README.md#use) [x](../go.mod) [x](https://example.test/y)", ""},
		{"link in a code block", listed, "# A\n```\n[x](b.md)\n```", ""},
		{"missing page", listed, "# A\n[x](b.md)", "docs/a.md: the link ](b.md) leads nowhere"},
		{"missing image", listed, "# A\n![x](b.png)", "docs/a.md: the link ](b.png) leads nowhere"},
		{"missing source file", listed, "# A\n[x](../main.go)", "docs/a.md: the link ](../main.go) leads nowhere"},
		{"absolute path", listed, "# A\n[x](/a.md)", "docs/a.md: the link ](/a.md) leads nowhere"},
		{"missing anchor", listed, "# A\n[x](README.md#b)", "docs/a.md: the link ](README.md#b) leads nowhere"},
		{"anchor in a code block", listed, "# A\n[x](#b)\n```\n# b\n```", "docs/a.md: the link ](#b) leads nowhere"},
		{"link with a title", listed, `# A [x](b.md "B")`, `docs/a.md: ](b.md ": write links as [text](target)`},
		{"reference link", listed, "# A\n[x][b]\n\n[b]: b.md", "docs/a.md: [b]: b: write links as [text](target)"},
		{"link in HTML", listed, `# A <a href="b.md">x</a>`, "docs/a.md: <a href=: write links as [text](target)"},
		{"page above the headings", "# Manual\n[A](a.md)\n## Use\n", "# A", "docs/a.md: no section of docs/README.md links to this page"},
		{"page without a title", listed, "text", "docs/a.md: the navigation needs a title in the first line"},
	} {
		got := linkFaults(t, fstest.MapFS{"go.mod": {}, index: {Data: []byte(c.index)}, "docs/a.md": {Data: []byte(c.page)}})
		if got := strings.Join(got, "\n"); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func linkFaults(t *testing.T, root fs.FS) (faults []string) {
	t.Helper()
	pages := readPages(t, root)
	navigation := map[string]bool{index: true}
	_, sections, _ := strings.Cut(pages[index], "\n## ")
	for _, link := range localLink.FindAllStringSubmatch(sections, -1) {
		navigation[path.Join("docs", link[1])] = true
	}
	for _, file := range slices.Sorted(maps.Keys(pages)) {
		for _, link := range localLink.FindAllStringSubmatch(pages[file], -1) {
			target := file
			if link[1] != "" {
				target = path.Join(path.Dir(file), link[1])
			}
			_, err := fs.Stat(root, target)
			if err != nil || path.IsAbs(link[1]) || link[2] != "" && !hasHeading(pages[target], link[2]) {
				faults = append(faults, fmt.Sprintf("%s: the link %s leads nowhere", file, link[0]))
			}
		}
		for _, link := range otherLink.FindAllString(pages[file], -1) {
			faults = append(faults, fmt.Sprintf("%s: %s: write links as [text](target)", file, link))
		}
		switch {
		case !strings.HasPrefix(file, "docs/"):
		case !navigation[file]:
			faults = append(faults, fmt.Sprintf("%s: no section of %s links to this page", file, index))
		case !strings.HasPrefix(strings.TrimSpace(pages[file]), "# "):
			faults = append(faults, file+": the navigation needs a title in the first line")
		}
	}
	return faults
}

// readPages returns the prose of the Markdown files, by their paths.
func readPages(t *testing.T, root fs.FS) map[string]string {
	t.Helper()
	pages := map[string]string{}
	for _, pattern := range []string{"*.md", "docs/*.md", "docs/*/*.md", "examples/*.md", "examples/*/*.md", "bench/*.md"} {
		files, err := fs.Glob(root, pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			text, err := fs.ReadFile(root, file)
			if err != nil {
				t.Fatal(err)
			}
			pages[file] = notProse.ReplaceAllString(string(text), "")
		}
	}
	return pages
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
