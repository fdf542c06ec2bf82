package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path"
	"strings"
)

// joinedPaths checks rule 10: on a node, the parts that Join appends to a directory are constants or names of directory
// entries. Every other part could come from a user.
func (b *body) joinedPaths() error {
	if b.rules.Folders[folder(b.source.dir)].Side != Node || b.testOnly(b.source.dir) || lists(b.rules.OwnPaths, b.source.dir) {
		return nil
	}
	constants, err := b.constants(b.source.dir)
	if err != nil {
		return err
	}
	ast.Inspect(b.file, func(n ast.Node) bool {
		call, ok := n.(*ast.CallExpr)
		if !ok || len(call.Args) == 0 {
			return true
		}
		s, ok := call.Fun.(*ast.SelectorExpr)
		if !ok || s.Sel.Name != "Join" {
			return true
		}
		if !selects(s, b.nameOf("path/filepath")) && !selects(s, b.nameOf("path")) {
			return true
		}
		parts := call.Args[1:]
		if call.Ellipsis.IsValid() {
			parts = call.Args
		}
		for _, part := range parts {
			text := types.ExprString(part)
			if _, literal := part.(*ast.BasicLit); !literal && !constants[text] && !strings.HasSuffix(text, ".Name()") {
				b.report(b.source, b.line(part), "%s could lead out of the directory: use beneath.Join or beneath.Path", text)
			}
		}
		return true
	})
	return nil
}

// constants returns the names of the package-level constants in a directory.
func (c *checker) constants(dir string) (map[string]bool, error) {
	if names, ok := c.constantsOf[dir]; ok {
		return names, nil
	}
	files, err := fs.Glob(c.root, path.Join(dir, "*.go"))
	if err != nil {
		return nil, err
	}
	names := map[string]bool{}
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		_, file, err := parse(c.root, name, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		for _, d := range file.Decls {
			if g, ok := d.(*ast.GenDecl); ok && g.Tok == token.CONST {
				for _, spec := range g.Specs {
					for _, id := range spec.(*ast.ValueSpec).Names {
						names[id.Name] = true
					}
				}
			}
		}
	}
	c.constantsOf[dir] = names
	return names, nil
}
