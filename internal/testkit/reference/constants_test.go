package reference

import (
	"cmp"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// constant is a constant of the product with a literal value, or a concatenation of such constants.
type constant struct {
	file, name, value string
	doc               *ast.CommentGroup
}

// marked reports whether the constant's comment has the directive //reference:KIND.
func (c constant) marked(kind string) bool {
	return c.doc != nil && slices.ContainsFunc(c.doc.List, func(l *ast.Comment) bool { return l.Text == "//reference:"+kind })
}

// meaning returns the constant's comment without the leading name.
func (c constant) meaning(t *testing.T) string {
	text, ok := strings.CutPrefix(c.doc.Text(), c.name)
	if !ok {
		t.Errorf("%s: %s needs a comment that begins with its name; docs/reference shows the comment", c.file, c.name)
		return ""
	}
	text = strings.TrimPrefix(strings.TrimLeft(text, ", "), "is ")
	return strings.ToUpper(text[:1]) + text[1:]
}

// source returns the constants and the string literals of the programs.
func source(t *testing.T) (constants []constant, literals map[string]string) {
	literals = map[string]string{} // to a file
	root := Root(t)
	expressions := map[string]ast.Expr{} // by directory and name
	visit := func(path string, d fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			if err == nil && slices.Contains([]string{"testkit", "testbed", "testdata"}, d.Name()) {
				return fs.SkipDir
			}
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		path = strings.TrimPrefix(path, root+"/")
		for node := range ast.Preorder(file) {
			if l, ok := node.(*ast.BasicLit); ok && l.Kind == token.STRING {
				literals[evaluate(l, nil)] = path
			} else if decl, ok := node.(*ast.GenDecl); ok && decl.Tok == token.CONST {
				for _, spec := range decl.Specs {
					if v := spec.(*ast.ValueSpec); len(v.Values) == 1 {
						expressions[filepath.Dir(path)+"."+v.Names[0].Name] = v.Values[0]
						constants = append(constants, constant{file: path, name: v.Names[0].Name, doc: cmp.Or(v.Doc, decl.Doc)})
					}
				}
			}
		}
		return nil
	}
	for _, dir := range []string{"cmd", "internal"} {
		if err := filepath.WalkDir(filepath.Join(root, dir), visit); err != nil {
			t.Fatal(err)
		}
	}
	for i, c := range constants {
		lookup := func(name string) ast.Expr { return expressions[filepath.Dir(c.file)+"."+name] }
		constants[i].value = evaluate(lookup(c.name), lookup)
	}
	slices.SortStableFunc(constants, func(a, b constant) int { return cmp.Compare(a.value, b.value) })
	return constants, literals
}

func evaluate(e ast.Expr, lookup func(name string) ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		if text, err := strconv.Unquote(e.Value); err == nil {
			return text
		}
		return e.Value
	case *ast.Ident:
		return evaluate(lookup(e.Name), lookup)
	case *ast.BinaryExpr:
		return evaluate(e.X, lookup) + evaluate(e.Y, lookup)
	}
	return ""
}

func TestReference(t *testing.T) {
	constants, literals := source(t)
	// table lists the selected constants, and checks that they cover the literals that match a pattern.
	table := func(column string, selected func(constant) bool, pattern string) string {
		text := Head(column, "meaning")
		var values []string
		for _, c := range constants {
			if selected(c) && !slices.Contains(values, c.value) {
				text, values = text+Row("`"+c.value+"`", c.meaning(t)), append(values, c.value)
			}
		}
		re := regexp.MustCompile(pattern)
		for literal, file := range literals {
			if re.MatchString(literal) && !slices.ContainsFunc(values, func(v string) bool { return strings.HasPrefix(literal, v) }) {
				t.Errorf("%s: %q is not in docs/reference: declare it as a constant with a comment, like the others", file, literal)
			}
		}
		return text
	}
	const name = `^([a-z]+\.)?wherry\.dev/[A-Za-z-]+$`
	Page(t, "annotations", "# Annotations, labels, taints, conditions and finalizers\n\n"+
		"[rollouts.md](rollouts.md) and [ingress.md](ingress.md#annotations) explain the annotations that you set, "+
		"including the supported annotations of ingress-nginx. Wherry writes the others.\n\n"+
		table("name", func(c constant) bool { return regexp.MustCompile(name).MatchString(c.value) }, name))
	Page(t, "files", "# Files\n\nMost of these paths are the defaults of settings. "+
		"[packages.md](packages.md) lists the package's files.\n\n"+
		table("path", func(c constant) bool { return c.marked("file") }, `^/(etc|var/lib|run)/wherry/[\w./-]+$`))
	slices.SortStableFunc(constants, func(a, b constant) int { return cmp.Compare(len(a.value), len(b.value)) })
	Page(t, "ports", "# Ports\n\nBesides these ports, nodes have those of Services of type LoadBalancer: 80 and 443 for the ingress.\n"+
		"[security.md](security.md#ports) says what protects them.\n\n"+
		table("port", func(c constant) bool { return c.marked("port") }, `^\z.`))
}
