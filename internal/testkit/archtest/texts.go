package archtest

import (
	"go/ast"
	"go/token"
	"go/types"
	"regexp"
	"slices"
	"strings"
)

var (
	// searchFunc matches the functions of the packages strings and bytes that look for a part of a
	// text. Those that only reword a text for display, such as ReplaceAll, are allowed.
	searchFunc = regexp.MustCompile(
		`^(strings|bytes)\.(Contains|Has|Cut|Index|LastIndex|Split|Count|Equal|TrimPrefix|TrimSuffix)|^fmt\.Sscan`)
	// regexpFunc matches the functions and methods of package regexp that search.
	regexpFunc = regexp.MustCompile(`\.(Match(String)?|Find(All)?(String)?(Submatch)?(Index)?)$`)
	// conversionFunc matches the functions whose result is still their argument's text.
	conversionFunc = regexp.MustCompile(`^(\[\]byte|string|strings\.(ToLower|ToUpper|TrimSpace))$`)
	// sentinelText matches the text of an error variable, such as io.ErrShortWrite.Error().
	sentinelText = regexp.MustCompile(`\b([eE]rr[A-Z]\w*|EOF|Canceled|DeadlineExceeded)\.Error\(\)$`)
)

// parsedTexts checks that no code searches the text of an error, or a message outside the packages that own
// messages.
func (b *body) parsedTexts() {
	product := strings.HasPrefix(b.source.dir, "cmd/") || strings.HasPrefix(b.source.dir, "internal/")
	checkMessages := product && !b.testOnly(b.source.dir) && !lists(b.rules.MessageReaders, b.source.dir)
	for _, decl := range b.file.Decls {
		texts := textTracker{messages: checkMessages, variables: map[string]bool{}}
		for n := range ast.Preorder(decl) {
			texts.noteAssignment(n)
			if text := texts.searchedBy(n); text != nil {
				b.report(b.source, b.line(n), "%s is for people: use errors.Is, errors.As, a field, or base/messages",
					types.ExprString(text))
			}
		}
	}
}

// textTracker recognizes the expressions of one declaration that are texts for people.
type textTracker struct {
	// messages means that the field Message counts too.
	messages bool
	// variables has the names to which such a text was assigned.
	variables map[string]bool
}

func (t textTracker) noteAssignment(n ast.Node) {
	assignment, ok := n.(*ast.AssignStmt)
	if !ok || len(assignment.Lhs) != len(assignment.Rhs) {
		return
	}
	for i, target := range assignment.Lhs {
		if name, ok := target.(*ast.Ident); ok && t.isText(assignment.Rhs[i]) {
			t.variables[name.Name] = true
		}
	}
}

func (t textTracker) isText(e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.Ident:
		return t.variables[e.Name]
	case *ast.SelectorExpr:
		return t.messages && e.Sel.Name == "Message"
	case *ast.CallExpr:
		return t.returnsText(e)
	}
	return false
}

func (t textTracker) returnsText(call *ast.CallExpr) bool {
	name := types.ExprString(call.Fun)
	switch {
	case len(call.Args) == 0:
		isMessage := strings.HasSuffix(name, ".Message") || strings.HasSuffix(name, ".GetMessage")
		isTrackedMessage := t.messages && isMessage
		return strings.HasSuffix(name, ".Error") || isTrackedMessage
	case name == "fmt.Sprint":
		return types.ExprString(call.Args[0]) == "err"
	default:
		return conversionFunc.MatchString(name) && t.isText(call.Args[0])
	}
}

// searchedBy returns the text that a node searches, or compares with a fixed text. Otherwise it returns nil.
func (t textTracker) searchedBy(n ast.Node) ast.Expr {
	var operands []ast.Expr
	switch n := n.(type) {
	case *ast.CallExpr:
		if isSearch(n) {
			operands = n.Args
		}
	case *ast.BinaryExpr:
		compares := n.Op == token.EQL || n.Op == token.NEQ
		if compares && (isFixedText(n.X) || isFixedText(n.Y)) {
			operands = []ast.Expr{n.X, n.Y}
		}
	case *ast.SwitchStmt:
		operands = []ast.Expr{n.Tag}
	}
	if i := slices.IndexFunc(operands, t.isText); i >= 0 {
		return operands[i]
	}
	return nil
}

// isSearch reports whether a call looks for words. Splitting a text into lines is only formatting.
func isSearch(call *ast.CallExpr) bool {
	isNewline := func(arg ast.Expr) bool {
		text := types.ExprString(arg)
		return text == `"\n"` || text == `"\r\n"`
	}
	name := types.ExprString(call.Fun)
	searches := searchFunc.MatchString(name) || regexpFunc.MatchString(name)
	return searches && !slices.ContainsFunc(call.Args, isNewline)
}

func isFixedText(e ast.Expr) bool {
	if literal, ok := e.(*ast.BasicLit); ok {
		return literal.Kind == token.STRING && literal.Value != `""`
	}
	return sentinelText.MatchString(types.ExprString(e))
}
