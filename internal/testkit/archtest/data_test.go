package archtest

import (
	"go/ast"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// eachFile calls visit for the Go files of the product whose paths match a pattern.
func eachFile(t *testing.T, pattern string, visit func(name string, f *ast.File)) {
	t.Helper()
	root, match := os.DirFS("../../.."), regexp.MustCompile(pattern)
	sources, err := readSources(root)
	if err != nil {
		t.Fatal(err)
	}
	sources = slices.DeleteFunc(sources, func(s source) bool { return s.test || !match.MatchString(s.name) })
	if len(sources) == 0 {
		t.Fatalf("no file matches %s", pattern)
	}
	for _, s := range sources {
		_, f, err := parse(root, s.name, 0)
		if err != nil {
			t.Fatal(err)
		}
		visit(s.name, f)
	}
}

// TestOneFunctionRemovesData checks rule 11 on the code that handles volumes and their backups.
func TestOneFunctionRemovesData(t *testing.T) {
	destroys := regexp.MustCompile(`^(Remove|RemoveAll|Unlink|Unlinkat|Truncate|Ftruncate|O_TRUNC|Rename|Renameat2?|FALLOC_FL_PUNCH_HOLE)$`)
	// allowed has the functions and methods of volumes/local that may do so, and with which call. Only Space.remove and rename touch
	// the files of volumes.
	allowed := map[string]string{
		"Space.remove":             "Remove",
		"rename":                   "Rename",   // which never replaces a directory
		"Space.reserve":            "Truncate", // back to the former size
		"volumeDir.sparseFile":     "Truncate", // a new file without a name
		"prepareRoot":              "Remove",   // the lost+found of a new file system
		"Freezer.noteFrozen":       "Remove",   // the driver's own notes
		"Freezer.thawPlain":        "Remove",   // the same
		"drbdDevices.forgetDevice": "Remove",   // the same
		"Driver.removeRecords":     "Remove",   // the same, when no volume is left
		"Driver.Retire":            "Remove",   // the same, when no volume is left
		"removeMetadata":           "Remove",   // DRBD's, of a complete replica
		"deviceStacks.tidy":        "Remove",   // devices of device-mapper, which have no data of their own
		"unbind":                   "Remove",   // mount points
		"copyDevice":               "Remove",   // device files
	}
	eachFile(t, `^internal/(volumes/local/|node/storage/|cli/(cluster_)?volume)`, func(name string, f *ast.File) {
		for _, d := range f.Decls {
			allowedCall := ""
			if fn, ok := d.(*ast.FuncDecl); ok && strings.Contains(name, "/local/") {
				allowedCall = allowed[nameWithReceiver(fn)]
			}
			ast.Inspect(d, func(n ast.Node) bool {
				s, selects := n.(*ast.SelectorExpr)
				if !selects || s.Sel.Name == allowedCall {
					return true
				}
				if destroys.MatchString(s.Sel.Name) && !strings.HasPrefix(types.ExprString(s), "time.") {
					t.Errorf("%s: %s: only local.Space.remove, which reports it, may remove data", name, types.ExprString(s))
				}
				return true
			})
		}
	})
}

// nameWithReceiver returns the name of a function, or Type.Method.
func nameWithReceiver(fn *ast.FuncDecl) string {
	if fn.Recv == nil {
		return fn.Name.Name
	}
	return strings.TrimPrefix(types.ExprString(fn.Recv.List[0].Type), "*") + "." + fn.Name.Name
}

// removalAdvice matches text that tells a person to remove a directory by hand.
var removalAdvice = regexp.MustCompile(`(?i)\brm\s+(-\w+|/\w)|\b(delete|remove|empty|wipe|erase|clear)\s+(` +
	"`?/var/lib|DATADIR|" +
	`(them|it)\s+by\s+hand|(its|their|the|that)\s+(\S+\s+){0,2}data\s+director|(the|that)\s+directory\s+(if|first|and))`)

// TestNoAdviceToRemove checks rule 11 on messages and pages.
func TestNoAdviceToRemove(t *testing.T) {
	check := func(name, text string) {
		for _, found := range removalAdvice.FindAllString(text, -1) {
			t.Errorf("%s says %q: name a command that keeps data, such as `noded leave` or `controld leave`", name, found)
		}
	}
	eachFile(t, `^(cmd|internal)/`, func(name string, f *ast.File) {
		if strings.HasPrefix(name, "internal/test") {
			return
		}
		ast.Inspect(f, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.CallExpr:
				if slices.ContainsFunc(n.Args, func(e ast.Expr) bool { return strings.HasSuffix(types.ExprString(e), "DataDir") }) {
					check(name, strings.ReplaceAll(textOf(n), "%s", "DATADIR"))
				}
			case *ast.BinaryExpr, *ast.BasicLit:
				check(name, textOf(n))
				return false
			}
			return true
		})
	})
	root := os.DirFS("../../..")
	pages, err := fs.Glob(root, "docs/*/*.md")
	if err != nil || len(pages) == 0 {
		t.Fatal(pages, err)
	}
	for _, name := range append(pages, "README.md", "docs/README.md") {
		text, err := fs.ReadFile(root, name)
		if err != nil {
			t.Fatal(err)
		}
		check(name, string(text))
	}
}

// textOf joins the string literals of an expression.
func textOf(n ast.Node) string {
	var text strings.Builder
	ast.Inspect(n, func(n ast.Node) bool {
		if l, ok := n.(*ast.BasicLit); ok && l.Kind == token.STRING {
			text.WriteString(l.Value[1 : len(l.Value)-1])
		}
		return true
	})
	return text.String()
}
