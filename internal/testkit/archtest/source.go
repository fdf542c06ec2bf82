package archtest

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"strconv"
	"strings"
)

// source is one Go file.
type source struct {
	name    string // path below the root
	dir     string
	test    bool
	pkg     string
	imports []imported
}

// imported is one import of a file.
type imported struct {
	path string
	as   string // the name given to it, if any
	line int
}

// inside returns the directory of an imported package, and reports whether it is below internal/.
func inside(importPath string) (string, bool) {
	dir, ok := strings.CutPrefix(importPath, Module+"/")
	return dir, ok && strings.HasPrefix(dir, "internal/")
}

// readSources reads the imports of all Go files below root, except in testdata, hidden directories, and nested
// modules other than the client.
func readSources(root fs.FS) ([]source, error) {
	var out []source
	err := fs.WalkDir(root, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			return enter(root, name, d.Name())
		}
		if path.Ext(name) != ".go" {
			return nil
		}
		s, err := readSource(root, name)
		if err != nil {
			return err
		}
		out = append(out, s)
		return nil
	})
	return out, err
}

func enter(root fs.FS, name, base string) error {
	if name == "." || name == "client" {
		return nil
	}
	if base == "testdata" || strings.HasPrefix(base, ".") || strings.HasPrefix(base, "_") {
		return fs.SkipDir
	}
	if _, err := fs.Stat(root, path.Join(name, "go.mod")); err == nil {
		return fs.SkipDir
	}
	return nil
}

func readSource(root fs.FS, name string) (source, error) {
	fset, f, err := parse(root, name, parser.ImportsOnly)
	if err != nil {
		return source{}, err
	}
	s := source{name: name, dir: path.Dir(name), test: isTestCode(name), pkg: f.Name.Name}
	for _, spec := range f.Imports {
		p, err := strconv.Unquote(spec.Path.Value)
		if err != nil {
			return source{}, fmt.Errorf("%s: import %s: %w", name, spec.Path.Value, err)
		}
		im := imported{path: p, line: fset.Position(spec.Pos()).Line}
		if spec.Name != nil {
			im.as = spec.Name.Name
		}
		s.imports = append(s.imports, im)
	}
	return s, nil
}

func parse(root fs.FS, name string, mode parser.Mode) (*token.FileSet, *ast.File, error) {
	text, err := fs.ReadFile(root, name)
	if err != nil {
		return nil, nil, err
	}
	fset := token.NewFileSet()
	f, err := parser.ParseFile(fset, name, text, mode)
	return fset, f, err
}

// isTestCode reports whether a file has tests, or helpers that the packages of end-to-end tests share.
func isTestCode(name string) bool {
	dir := path.Dir(name)
	return strings.HasSuffix(name, "_test.go") || dir == "e2e/harness" || dir == "e2e/fixture"
}
