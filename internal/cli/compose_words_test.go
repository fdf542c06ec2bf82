package cli

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// aboutKubernetes has parts of the messages that need Kubernetes' words. They follow only from -n, or from what an administrator
// has done with Kubernetes' own commands.
var aboutKubernetes = []string{
	"-n puts the project", "has its data in namespace", "choose another namespace", "the namespace's annotation",
	"wherry label namespace", "wherry create namespace", "Pod Security", "default-user-namespaces", "`wherry top pods`",
}

// TestComposeSpeaksCompose reads all messages and help texts in the sources of `wherry compose`.
func TestComposeSpeaksCompose(t *testing.T) {
	words := regexp.MustCompile(`(?i)\b(pod|deployment|namespace)s?\b`)
	used := map[string]bool{}
	for _, pattern := range []string{"compose*.go", "compose/*/*.go"} {
		files, err := filepath.Glob(pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
			for _, text := range phrasesIn(t, file) {
				i := slices.IndexFunc(aboutKubernetes, func(part string) bool { return strings.Contains(text, part) })
				if i >= 0 {
					used[aboutKubernetes[i]] = true
				} else if words.MatchString(text) {
					t.Errorf("%s: say container, service or project in %s", file, text)
				}
			}
		}
	}
	for _, part := range aboutKubernetes {
		if !used[part] {
			t.Errorf("no message needs the exception %q", part)
		}
	}
}

// phrasesIn returns the strings of a Go file that have several words.
func phrasesIn(t *testing.T, file string) (phrases []string) {
	source, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	ast.Inspect(source, func(n ast.Node) bool {
		if row, ok := n.(*ast.CompositeLit); ok && len(row.Elts) > 0 {
			verdict, _ := row.Elts[0].(*ast.Ident)
			return verdict.String() != "works" // only the manual says what the keys that work become
		}
		if literal, ok := n.(*ast.BasicLit); ok {
			if text := strings.NewReplacer(`\t`, " ", `\n`, " ").Replace(literal.Value); strings.Contains(text, " ") {
				phrases = append(phrases, text)
			}
		}
		return true
	})
	return phrases
}
