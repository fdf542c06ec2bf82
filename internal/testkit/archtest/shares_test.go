package archtest

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestSharesNameTheirTests checks the table "What tenants share": each share has a test, and the test exists.
func TestSharesNameTheirTests(t *testing.T) {
	page, err := os.ReadFile("../../../docs/security.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n## What tenants share\n")
	section, _, _ = strings.Cut(section, "\n## ")
	rows := regexp.MustCompile(`(?m)^\| (.+) \| (.+) \|(.*)\|$`).FindAllStringSubmatch(section, -1)
	if len(rows) < 3 {
		t.Fatalf("the section has no table: %q", section)
	}
	named := regexp.MustCompile("`([\\w/]+)\\.((?:Test|Fuzz)\\w+)`")
	for _, row := range rows[2:] {
		resource, share := row[1], row[2]
		tests := named.FindAllStringSubmatch(row[3], -1)
		if len(tests) == 0 && share != "none" {
			t.Errorf("%s: the share has no test; name it as `PACKAGE.TestName`", resource)
		}
		for _, test := range tests {
			if !hasTest(t, test[1], test[2]) {
				t.Errorf("%s: internal/%s has no %s", resource, test[1], test[2])
			}
		}
	}
}

// hasTest reports whether a package below internal/ declares a test.
func hasTest(t *testing.T, pkg, name string) bool {
	dir := path.Join("internal", pkg)
	root := os.DirFS("../../..")
	files, err := fs.Glob(root, dir+"/*_test.go")
	if err != nil {
		t.Fatal(err)
	}
	return slices.ContainsFunc(files, func(file string) bool {
		text, err := fs.ReadFile(root, file)
		if err != nil {
			t.Fatal(err)
		}
		return strings.Contains(string(text), "\nfunc "+name+"(")
	})
}
