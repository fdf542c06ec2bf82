package archtest

import (
	"cmp"
	"go/ast"
	"go/token"
	"go/types"
	"path"
	"regexp"
	"slices"
	"strings"
)

// body is a completely parsed file.
type body struct {
	*checker
	source source
	fset   *token.FileSet
	file   *ast.File
}

func (b *body) line(n ast.Node) int { return b.fset.Position(n.Pos()).Line }

// noInit checks the part of rule 6 on init functions.
func (b *body) noInit() {
	if strings.HasPrefix(b.source.dir+"/", "internal/cli/startup/") {
		return
	}
	for _, d := range b.file.Decls {
		if fn, ok := d.(*ast.FuncDecl); ok && fn.Recv == nil && fn.Name.Name == "init" {
			b.report(b.source, b.line(fn), "func init: a package must do nothing until it is called")
		}
	}
}

// bareBubbles checks rule 12.
func (b *body) bareBubbles() {
	if b.source.dir == "internal/testkit/faketime" {
		return
	}
	name := b.nameOf("testing/synctest")
	ast.Inspect(b.file, func(n ast.Node) bool {
		if s, ok := n.(*ast.SelectorExpr); ok && selects(s, name) && s.Sel.Name == "Test" {
			b.report(b.source, b.line(s), "synctest.Test can crash the race detector: use faketime.Test")
		}
		return true
	})
}

// standardTerms maps words that were made up for this project, and must not come back as parts of
// identifiers, to the standard terms.
var standardTerms = map[string]string{
	"wish": "desired state", "beat": "heartbeat", "pulse": "heartbeat", "door": "API", "stranger": "orphan or unknown peer",
	"doubt": "unknown state", "shallow": "depth limit", "virtual": "computed resource",
	"news": "report or update", "crowd": "count or group", "hear": "receive", "tell": "report or notify", "judge": "check",
	"stray": "orphan or former member", "hide": "convert or filter", "keeper": "store", "mend": "repair",
	"kept": "retained or stored", "extreme": "limit", "again": "retry, requeue or second", "whole": "full or synced",
	"pressed": "pressure", "halting": "shutting down", "typist": "shell",
	"world": "cluster, model or bed", "facts": "inputs or observations", "receipt": "reference", "chore": "task",
}

var wordsOfName = regexp.MustCompile(`[A-Z]?[a-z]+`)

// terms checks rule 7 on the words in identifiers.
func (b *body) terms() {
	ast.Inspect(b.file, func(n ast.Node) bool {
		id, ok := n.(*ast.Ident)
		if !ok {
			return true
		}
		for _, word := range wordsOfName.FindAllString(id.Name, -1) {
			word = strings.ToLower(word)
			if term := cmp.Or(standardTerms[word], standardTerms[strings.TrimSuffix(word, "s")]); term != "" {
				b.report(b.source, b.line(id), "%s: the standard term for %q is %s", id.Name, word, term)
			}
		}
		return true
	})
}

// ownBackoff checks rule 8: a loop that waits for d and doubles it must use backoff, and so must a
// shift such as d << min(n, 10).
func (b *body) ownBackoff() {
	ofBackoff, _ := b.layer("internal/base/backoff")
	if layer, _ := b.layer(b.source.dir); layer <= ofBackoff {
		return // it cannot import backoff
	}
	ast.Inspect(b.file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.ForStmt, *ast.RangeStmt:
			b.doublesDelay(n)
		case *ast.BinaryExpr:
			if _, number := n.X.(*ast.BasicLit); n.Op == token.SHL && !number && strings.HasPrefix(types.ExprString(n.Y), "min(") {
				b.report(b.source, b.line(n), "%s doubles with each attempt: use backoff.Delay", types.ExprString(n.X))
			}
		}
		return true
	})
}

func (b *body) doublesDelay(loop ast.Node) {
	clock := b.nameOf("time")
	delays := map[string]bool{}
	ast.Inspect(loop, func(n ast.Node) bool {
		if c, ok := n.(*ast.CallExpr); ok && len(c.Args) == 1 {
			if s, ok := c.Fun.(*ast.SelectorExpr); ok && takesDelay(s, clock) {
				delays[types.ExprString(c.Args[0])] = true
			}
		}
		return true
	})
	if len(delays) == 0 {
		return
	}
	ast.Inspect(loop, func(n ast.Node) bool {
		a, ok := n.(*ast.AssignStmt)
		if !ok || len(a.Lhs) != len(a.Rhs) {
			return true
		}
		for i, to := range a.Lhs {
			d := types.ExprString(to)
			value := types.ExprString(a.Rhs[i])
			doublesInPlace := a.Tok == token.MUL_ASSIGN && value == "2"
			doubles := doublesInPlace || strings.HasPrefix(value, "min(2 * "+d+", ") || strings.HasPrefix(value, "min("+d+" * 2, ")
			if delays[d] && doubles {
				b.report(b.source, b.line(a), "%s doubles after each attempt: use backoff", d)
			}
		}
		return true
	})
}

// takesDelay reports whether a function waits or sets a timer. clock is the file's name for package time.
func takesDelay(s *ast.SelectorExpr, clock string) bool {
	if s.Sel.Name == "Reset" {
		return true
	}
	return selects(s, clock) && slices.Contains([]string{"After", "NewTimer", "Sleep"}, s.Sel.Name)
}

// ownFileCode checks rule 8: a function that writes a file and renames it must use atomicfile, and the
// mount table is read through the module mountinfo. The shim has to keep to the standard library, and a
// partial blob must outlive a failed transfer.
func (b *body) ownFileCode() {
	if lists("base/atomicfile runtime/shim", b.source.dir) || b.source.name == "internal/runtime/images/blob.go" {
		return
	}
	written := map[string]bool{}
	ast.Inspect(b.file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			clear(written)
		case *ast.BasicLit:
			if strings.HasPrefix(n.Value, `"/proc/`) && strings.HasSuffix(n.Value, `/mountinfo"`) {
				b.report(b.source, b.line(n), "reads the mount table: use base/mounts or moby/sys/mountinfo")
			}
		case *ast.CallExpr:
			switch types.ExprString(n.Fun) {
			case "os.Create", "os.OpenFile", "os.WriteFile":
				written[types.ExprString(n.Args[0])] = true
			case "os.Rename":
				if from := types.ExprString(n.Args[0]); written[from] || strings.HasSuffix(from, ".Name()") {
					b.report(b.source, b.line(n), "writes a file and renames it: use base/atomicfile")
				}
			}
		}
		return true
	})
}

// Functions and packages for time and randomness, which a replicated state machine must not use.
var (
	clocks = []string{"Now", "Since", "Until", "After", "AfterFunc", "NewTimer", "NewTicker", "Tick", "Sleep"}
	chance = []string{"math/rand", "math/rand/v2", "crypto/rand", "github.com/google/uuid", "k8s.io/apimachinery/pkg/util/uuid",
		"k8s.io/apimachinery/pkg/util/rand"}
)

// deterministic checks rule 5: the store and raftstore's state machine (the files that handle
// raft.Log, named fsm….go) depend only on state and command.
func (b *body) deterministic() {
	fsm := strings.HasPrefix(path.Base(b.source.name), "fsm")
	switch b.source.dir {
	case "internal/store":
	case "internal/raftstore":
		if !fsm {
			b.logsElsewhere()
			return
		}
	default:
		return
	}
	for _, im := range b.source.imports {
		if slices.Contains(chance, im.path) {
			b.report(b.source, im.line, "imports %s: every replica must come to the same state", im.path)
		}
	}
	clock := b.nameOf("time")
	ast.Inspect(b.file, func(n ast.Node) bool {
		if s, ok := n.(*ast.SelectorExpr); ok && selects(s, clock) && slices.Contains(clocks, s.Sel.Name) {
			b.report(b.source, b.line(s), "time.%s: every replica must come to the same state", s.Sel.Name)
		}
		return true
	})
}

// logsElsewhere reports state machine code outside the fsm files.
func (b *body) logsElsewhere() {
	raft := b.nameOf("github.com/hashicorp/raft")
	for _, d := range b.file.Decls {
		fn, ok := d.(*ast.FuncDecl)
		if !ok || fn.Recv == nil || !slices.Contains([]string{"Apply", "ApplyBatch"}, fn.Name.Name) {
			continue
		}
		ast.Inspect(fn.Type, func(n ast.Node) bool {
			if s, ok := n.(*ast.SelectorExpr); ok && selects(s, raft) && s.Sel.Name == "Log" {
				b.report(b.source, b.line(fn), "%s applies Raft's log: the state machine belongs in files named fsm….go", fn.Name.Name)
			}
			return true
		})
	}
}

// hidden checks the part of rule 3 on signatures: no exported signature contains types of
// hashicorp/raft or libcontainer. Only raftstore can see those of raftdisk and raftnet.
func (b *body) hidden() {
	if b.source.dir == "internal/raftstore/raftdisk" || b.source.dir == "internal/raftstore/raftnet" {
		return
	}
	var names []string
	for _, module := range []string{"github.com/hashicorp/raft", "github.com/opencontainers/runc"} {
		for _, im := range b.source.imports {
			if within(im.path, module) {
				names = append(names, b.nameOf(im.path))
			}
		}
	}
	if len(names) == 0 {
		return
	}
	for _, d := range b.file.Decls {
		for _, n := range exported(d) {
			b.mentions(n, names)
		}
	}
}

func (b *body) mentions(in ast.Node, names []string) {
	ast.Inspect(in, func(n ast.Node) bool {
		if s, ok := n.(*ast.SelectorExpr); ok {
			for _, name := range names {
				if selects(s, name) {
					b.report(b.source, b.line(s), "%s.%s in an exported signature: it would be in everybody's", name, s.Sel.Name)
				}
			}
		}
		return true
	})
}

// exported returns the parts of a declaration that are visible to other packages.
func exported(d ast.Decl) []ast.Node {
	switch d := d.(type) {
	case *ast.FuncDecl:
		if d.Name.IsExported() && (d.Recv == nil || exportedType(d.Recv.List[0].Type)) {
			return []ast.Node{d.Type}
		}
	case *ast.GenDecl:
		var out []ast.Node
		for _, s := range d.Specs {
			out = append(out, exportedSpec(s)...)
		}
		return out
	}
	return nil
}

func exportedSpec(s ast.Spec) []ast.Node {
	switch s := s.(type) {
	case *ast.ValueSpec:
		if s.Type != nil && slices.ContainsFunc(s.Names, (*ast.Ident).IsExported) {
			return []ast.Node{s.Type}
		}
	case *ast.TypeSpec:
		if !s.Name.IsExported() {
			return nil
		}
		st, ok := s.Type.(*ast.StructType)
		if !ok {
			return []ast.Node{s.Type}
		}
		var out []ast.Node
		for _, f := range st.Fields.List {
			if len(f.Names) == 0 || slices.ContainsFunc(f.Names, (*ast.Ident).IsExported) {
				out = append(out, f.Type)
			}
		}
		return out
	}
	return nil
}

func exportedType(t ast.Expr) bool {
	switch t := t.(type) {
	case *ast.StarExpr:
		return exportedType(t.X)
	case *ast.IndexExpr:
		return exportedType(t.X)
	case *ast.Ident:
		return t.IsExported()
	}
	return false
}

// nameOf returns the name under which the file uses an import, or "" if it does not import it.
func (b *body) nameOf(importPath string) string {
	for _, im := range b.source.imports {
		if im.path != importPath {
			continue
		}
		return cmp.Or(im.as, path.Base(importPath))
	}
	return ""
}

func selects(s *ast.SelectorExpr, name string) bool {
	x, ok := s.X.(*ast.Ident)
	return ok && name != "" && x.Name == name
}
