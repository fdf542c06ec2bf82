package archtest

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// avoidedTerms has the terms that messages and pages must not use, each with its replacement.
var avoidedTerms = []struct {
	pattern *regexp.Regexp
	use     string
}{
	{regexp.MustCompile(`\b[Ll]ogins?\b`), `"credentials" or "authentication"`},
	{regexp.MustCompile(`(?i)\b((a|another|each|every)\s+controld|controlds)\b`), `"member"`},
	{regexp.MustCompile(`(?i)\bcards?\b`), `"network interface"`},
}

var (
	// otherMeaning matches commands, file names and hardware that contain an avoided term.
	otherMeaning = regexp.MustCompile(`docker\s+login|controld\.\w+|(SD|[Gg]raphics)\s+cards?`)
	// notProse matches the code blocks, code spans, comments and link targets of a page.
	notProse = regexp.MustCompile("(?s)```.*?```|`[^`]*`|<!--.*?-->|\\]\\([^)]*\\)")
)

// hashedFormat is not a message: runtime/images stores hashes of this text, so it must never change.
const hashedFormat = "login %q %q %q %q"

func TestWordsOfMessages(t *testing.T) {
	eachFile(t, `^(cmd|internal)/`, func(name string, f *ast.File) {
		if strings.HasPrefix(name, "internal/testkit/") {
			return
		}
		for _, fault := range literalFaults(f) {
			t.Errorf("%s: %s", name, fault)
		}
	})
}

func TestWordsOfPages(t *testing.T) {
	pages := []string{"README.md"}
	err := fs.WalkDir(os.DirFS("../../.."), "docs", func(name string, _ fs.DirEntry, err error) error {
		if strings.HasSuffix(name, ".md") {
			pages = append(pages, name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range pages {
		for _, fault := range proseFaults(readText(t, name)) {
			t.Errorf("%s: %s", name, fault)
		}
	}
}

func TestWordFaults(t *testing.T) {
	inCode := func(text string) []string {
		e, err := parser.ParseExpr(text)
		if err != nil {
			t.Fatal(err)
		}
		return literalFaults(e)
	}
	for _, c := range []struct {
		name       string
		check      func(string) []string
		text, want string
	}{
		{"message", inCode, `f("needs a login")`, `write "credentials" or "authentication", not "login"`},
		{"after an escape", inCode, `"Done.\nEvery controld runs."`, `write "member", not "Every controld"`},
		{"raw string", inCode, "`the wrong card`", `write "network interface", not "card"`},
		{"key and identifier", inCode, `f("login", card)`, ""},
		{"command, verb and mechanism", inCode, `"run docker login, or log in with LOGIN"`, ""},
		{"plural", proseFaults, "all controlds", `write "member", not "controlds"`},
		{"across lines", proseFaults, "a\ncontrold", `write "member", not "a\ncontrold"`},
		{"program and file", proseFaults, "Start controld with a controld.yaml.", ""},
		{"other cards", proseFaults, "a wildcard on an SD card", ""},
		{"code and link target", proseFaults, "```\na login\n```\n`card` [x](a.md#login)", ""},
		{"between code spans", proseFaults, "`a` card `b`", `write "network interface", not "card"`},
		{"link text", proseFaults, "[Logins](a.md)", `write "credentials" or "authentication", not "Logins"`},
	} {
		if got := strings.Join(c.check(c.text), "\n"); got != c.want {
			t.Errorf("%s: %q: got %q, want %q", c.name, c.text, got, c.want)
		}
	}
}

// literalFaults checks the string literals that have a space. Literals without a space are keys and names.
func literalFaults(root ast.Node) (faults []string) {
	for n := range ast.Preorder(root) {
		literal, ok := n.(*ast.BasicLit)
		if !ok || literal.Kind != token.STRING {
			continue
		}
		text, _ := strconv.Unquote(literal.Value) // the parser has accepted it
		if strings.Contains(text, " ") && text != hashedFormat {
			faults = append(faults, wordFaults(text)...)
		}
	}
	return faults
}

func proseFaults(page string) []string { return wordFaults(notProse.ReplaceAllString(page, "…")) }

func wordFaults(text string) (faults []string) {
	text = otherMeaning.ReplaceAllString(text, "…")
	for _, term := range avoidedTerms {
		for _, found := range term.pattern.FindAllString(text, -1) {
			faults = append(faults, fmt.Sprintf("write %s, not %q", term.use, found))
		}
	}
	return faults
}
