package customresource

import (
	"strings"

	celcommon "github.com/google/cel-go/common"
	"github.com/google/cel-go/common/ast"
	"github.com/google/cel-go/common/operators"
	"github.com/google/cel-go/parser"
	structuralschema "k8s.io/apiextensions-apiserver/pkg/apiserver/schema"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel"
	apiservercel "k8s.io/apiserver/pkg/cel"
)

// narrowSchemas removes from a compiled validator's schemas the fields that its rules never read. Kubernetes'
// library copies the schemas of all fields of an object each time that a rule reads a single field.
func narrowSchemas(v *cel.Validator) {
	if v == nil {
		return
	}
	if len(v.Schema.XValidations) > 0 {
		read := &fieldSet{}
		for _, rule := range v.Schema.XValidations {
			read.addExpression(rule.Rule)
			read.addExpression(rule.MessageExpression)
		}
		v.Schema = read.narrow(v.Schema)
	}
	narrowSchemas(v.Items)
	narrowSchemas(v.AdditionalProperties)
	for name, field := range v.Properties {
		narrowSchemas(&field)
		v.Properties[name] = field
	}
}

// fieldSet is the part of a value that rules read: all of it, or parts of some fields.
type fieldSet struct {
	all    bool
	fields map[string]*fieldSet
}

// addExpression adds the fields that an expression reads. It follows selections such as self.a.?b; any
// other use of a value, such as a comparison, may read the entire value.
func (f *fieldSet) addExpression(text string) {
	if text == "" {
		return
	}
	p, err := parser.NewParser(parser.EnableOptionalSyntax(true))
	if err != nil {
		f.all = true
		return
	}
	parsed, errs := p.Parse(celcommon.NewTextSource(text))
	if len(errs.GetErrors()) > 0 {
		f.all = true
		return
	}
	for _, e := range ast.MatchDescendants(ast.NavigateAST(parsed), ast.KindMatcher(ast.IdentKind)) {
		if name := strings.TrimPrefix(e.AsIdent(), "."); name == cel.ScopedVarName || name == cel.OldScopedVarName {
			f.addUse(e)
		}
	}
}

// addUse adds the parts of e's value that the enclosing expression reads.
func (f *fieldSet) addUse(e ast.NavigableExpr) {
	parent, ok := e.Parent()
	if !ok {
		f.all = true
		return
	}
	name, ok := apiservercel.Unescape(selectedField(parent))
	if !ok || name == "" {
		f.all = true
		return
	}
	if f.fields == nil {
		f.fields = map[string]*fieldSet{}
	}
	if f.fields[name] == nil {
		f.fields[name] = &fieldSet{}
	}
	f.fields[name].addUse(parent)
}

// selectedField returns b for the expressions a.b and a.?b, and "" for any other expression.
func selectedField(e ast.Expr) (name string) {
	switch {
	case e.Kind() == ast.SelectKind:
		name = e.AsSelect().FieldName()
	case e.Kind() == ast.CallKind && e.AsCall().FunctionName() == operators.OptSelect:
		name, _ = e.AsCall().Args()[1].AsLiteral().Value().(string)
	}
	return name
}

// narrow returns s with only the fields of the set. It does not modify s.
func (f *fieldSet) narrow(s *structuralschema.Structural) *structuralschema.Structural {
	if f.all || s.Properties == nil {
		return s
	}
	out := *s
	out.Properties = map[string]structuralschema.Structural{}
	for name, field := range s.Properties {
		if name == "apiVersion" || name == "kind" || name == "metadata" { // the library reads these three together
			out.Properties[name] = field
		} else if read := f.fields[name]; read != nil {
			out.Properties[name] = *read.narrow(&field)
		}
	}
	return &out
}
