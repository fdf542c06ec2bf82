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

func readText(t *testing.T, name string) string {
	text, err := os.ReadFile("../../../" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestPromisesNameTheirTests(t *testing.T) {
	page := regexp.MustCompile(`.*\n\| --- .*`).ReplaceAllString(readText(t, "docs/internals/promises.md"), "") // without the tables' heads
	rows := regexp.MustCompile(`(?m)^\|(.+)\|(.+)\|(.+)\|$`).FindAllStringSubmatch(page, -1)
	if len(rows) == 0 || len(rows) != strings.Count(page, "\n|") {
		t.Fatalf("%d of %d rows have three columns", len(rows), strings.Count(page, "\n|"))
	}
	for _, row := range rows {
		tests := strings.FieldsFunc(row[3], func(r rune) bool { return strings.ContainsRune("`, ", r) })
		promisesNothing := row[2] == " none "
		if len(tests) == 0 && !promisesNothing {
			t.Errorf("%s: the row has no test; name it as `PACKAGE.TestName`", row[1])
		}
		for _, test := range tests {
			if pkg, name, _ := strings.Cut(test, "."); !hasTest(t, pkg, name) {
				t.Errorf("%s: %s has no %s", row[1], pkg, name)
			}
		}
	}
}

func TestEverySectionHasItsPromises(t *testing.T) {
	promises := readText(t, "docs/internals/promises.md")
	for _, page := range []string{"guides/security.md", "reference/security.md", "reference/gateways.md"} {
		for _, heading := range regexp.MustCompile(`(?m)^###? (.+)`).FindAllStringSubmatch(readText(t, "docs/"+page), -1) {
			anchor := strings.NewReplacer(" ", "-", "'", "", ",", "").Replace(strings.ToLower(heading[1]))
			if link := "../" + page + "#" + anchor; anchor != "not-built" && !strings.Contains(promises, "("+link+")") {
				t.Errorf("docs/internals/promises.md has no row that links to %s", link)
			}
		}
	}
}

// nodeReport matches the fields and annotations that only nodes write, as far as their names tell them from others.
var nodeReport = regexp.MustCompile(`\b(Status\.(NodeInfo|Addresses|Images|Allocatable|VolumesInUse|DaemonEndpoints|DeclaredFeatures|` +
	`RuntimeHandlers|Features|\w*ContainerStatuses|PodIPs?|HostIPs?)|level\.Annotation|assignment\.(PortsInUse|MACAddresses|CSINodeIDs)|` +
	`claims\.(LocalCapacity|LocalRoom|SnapshotCount|NoTrash|UnclaimedAnnotation|UnclaimedOn|ReplicaKey|ReplicaSupport))\b`)

func TestEveryReaderOfNodesIsListed(t *testing.T) {
	_, readers, _ := strings.Cut(readText(t, "docs/internals/promises.md"), "\n## Readers of what nodes write\n")
	sources, err := readSources(os.DirFS("../../.."))
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range sources {
		pkg, internal := strings.CutPrefix(s.dir, "internal/")
		if !internal || s.test || strings.HasPrefix(pkg, "test") || strings.Contains(readers, "`"+pkg+"`") {
			continue
		}
		if field := nodeReport.FindString(readText(t, s.name)); field != "" {
			t.Errorf("%s reads %s: test it with a lying node, and list it in docs/internals/promises.md", s.name, field)
		}
	}
}

// hasTest reports whether a package declares a test.
func hasTest(t *testing.T, pkg, name string) bool {
	dir := path.Join("internal", pkg)
	if strings.HasPrefix(pkg, "e2e/") || strings.HasPrefix(pkg, "cmd/") || strings.HasPrefix(pkg, "tools/") {
		dir = pkg
	}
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
