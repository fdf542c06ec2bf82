package reference

import (
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"
)

var (
	// sourceFile matches the names of the files whose mentions of pages are checked.
	sourceFile = regexp.MustCompile(`\.(go|proto|sh|ya?ml)$|^(Makefile|Vagrantfile)$`)
	// skippedDir matches the directories that have no sources of the project.
	skippedDir = regexp.MustCompile(`^(\.git|\.cache|\.vagrant|bin|dist)$|(^|/)node_modules$`)
	// fixtureFile matches the tests that make up pages.
	fixtureFile = regexp.MustCompile(`^e2e/release/|^internal/testkit/reference/(links|mentions)_test\.go$`)
	// mention matches the start of a URL, if any, the path of a page, and its anchor.
	mention = regexp.MustCompile(`(https?://[\w./@-]*)?(docs/[\w./-]+\.md)\b(?:#([\w-]+))?`)
)

// TestMentions checks that the pages and headings that messages, comments and scripts name exist.
func TestMentions(t *testing.T) {
	for _, fault := range mentionFaults(t, os.DirFS(Root(t))) {
		t.Error(fault)
	}
}

func TestMentionFaults(t *testing.T) {
	for _, c := range []struct{ name, file, text, want string }{
		{"page and anchor", "a.go", "See docs/a.md#b-c, and docs/a.md.", ""},
		{"missing page", "x/a.go", `"../docs/b.md"`, "x/a.go: docs/b.md does not exist"},
		{"missing anchor", "Makefile", "# docs/a.md#b", "Makefile: docs/a.md has no heading #b"},
		{"own URL", "a.sh", "https://github.com/wherry-project/wherry/blob/main/docs/b.md", "a.sh: docs/b.md does not exist"},
		{"another project's URL", "a.yaml", "https://example.test/docs/b.md", ""},
		{"patterns", "a.go", "docs/*.md docs/%s.md", ""},
		{"build output", "dist/a.sh", "docs/b.md", ""},
	} {
		got := mentionFaults(t, fstest.MapFS{"docs/a.md": {Data: []byte("# A\n## B c")}, c.file: {Data: []byte(c.text)}})
		if got := strings.Join(got, "\n"); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func mentionFaults(t *testing.T, root fs.FS) (faults []string) {
	t.Helper()
	pages := readPages(t, root)
	err := fs.WalkDir(root, ".", func(file string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && skippedDir.MatchString(file):
			return fs.SkipDir
		case d.IsDir(), !sourceFile.MatchString(d.Name()), fixtureFile.MatchString(file):
			return nil
		}
		text, err := fs.ReadFile(root, file)
		for _, fault := range missingTargets(string(text), pages) {
			faults = append(faults, file+": "+fault)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return faults
}

func missingTargets(text string, pages map[string]string) (faults []string) {
	if !strings.Contains(text, "docs/") { // much faster than the regular expression
		return nil
	}
	for _, m := range mention.FindAllStringSubmatch(text, -1) {
		url := m[1]
		name := m[2]
		anchor := m[3]
		page, exists := pages[name]
		switch {
		case url != "" && !strings.Contains(url, "/wherry-project/wherry/"): // another project's page
		case !exists:
			faults = append(faults, name+" does not exist")
		case anchor != "" && !hasHeading(page, anchor):
			faults = append(faults, fmt.Sprintf("%s has no heading #%s", name, anchor))
		}
	}
	return faults
}
