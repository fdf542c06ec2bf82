package expression

import (
	"errors"
	"fmt"
	"strings"

	celgo "github.com/google/cel-go/cel"
	admissionv1 "k8s.io/api/admissionregistration/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/apiserver/pkg/admission/plugin/cel"
	apiservercel "k8s.io/apiserver/pkg/cel"
	"k8s.io/apiserver/pkg/cel/common"
	"k8s.io/apiserver/pkg/cel/environment"
	"k8s.io/apiserver/pkg/cel/library"
	"k8s.io/apiserver/pkg/cel/openapi"
	"k8s.io/kube-openapi/pkg/validation/spec"
)

// Kind is a kind with its schema, in which references are resolved. Without a schema, its fields may have any
// type.
type Kind struct {
	schema.GroupVersionKind
	Schema *spec.Schema
}

// declared returns the type of the kind's objects, or nil if they may have any fields. name must differ
// from all variable names: with a type named object, object.spec would resolve to a type.
func (k Kind) declared(name string) *apiservercel.DeclType {
	if k.Schema == nil {
		return nil
	}
	t := common.SchemaDeclType(&openapi.Schema{Schema: k.Schema}, true)
	if t == nil {
		return nil
	}
	return t.MaybeAssignTypeName(name)
}

// CheckTypes returns warnings about the validations of a policy that do not match the fields of the kinds that it
// selects. params is the kind of its parameters, if any. Kinds whose types cannot be declared are skipped, which
// the error reports.
func CheckTypes(p *admissionv1.ValidatingAdmissionPolicy, kinds []Kind, params Kind) ([]admissionv1.ExpressionWarning, error) {
	d := cel.OptionalVariableDeclarations{HasParams: p.Spec.ParamKind != nil, HasAuthorizer: true}
	var compilers []*cel.CompositedCompiler
	var checked []Kind
	var skipped error
	for _, k := range kinds {
		var c *cel.CompositedCompiler
		env, err := typedEnvironment(d.HasParams, k.declared("Object"), params.declared("Params"))
		if err == nil {
			c, err = cel.NewCompositedCompilerForTypeChecking(env)
		}
		if err != nil {
			skipped = errors.Join(skipped, fmt.Errorf("declare the type of %v: %w", k.GroupVersionKind, err))
			continue
		}
		c.Compiler = typeChecker{c}
		for _, v := range p.Spec.Variables {
			Define(c, v, d) // a variable with a type error gets the dynamic type
		}
		compilers = append(compilers, c)
		checked = append(checked, k)
	}
	var out []admissionv1.ExpressionWarning
	check := func(text string, at *field.Path) {
		var found []string
		for i, c := range compilers {
			if why := Problem(c, &Expression{Text: text}, d); why != "" {
				found = append(found, fmt.Sprintf("%v: %s\n", checked[i].GroupVersionKind, why))
			}
		}
		if len(found) > 0 {
			out = append(out, admissionv1.ExpressionWarning{FieldRef: at.String(), Warning: strings.Join(found, "\n")})
		}
	}
	for i, v := range p.Spec.Validations {
		at := field.NewPath("spec", "validations").Index(i)
		check(v.Expression, at.Child("expression"))
		if v.MessageExpression != "" {
			check(v.MessageExpression, at.Child("messageExpression"))
		}
	}
	return out, skipped
}

// typedEnvironment returns the environment of a policy in which the objects have types.
func typedEnvironment(hasParams bool, object, params *apiservercel.DeclType) (*environment.EnvSet, error) {
	o := environment.VersionedOptions{IntroducedVersion: version.MajorMinor(1, 0)}
	declare := func(t *apiservercel.DeclType, names ...string) {
		of := celgo.DynType
		if t != nil {
			of = t.CelType()
			o.DeclTypes = append(o.DeclTypes, t)
		}
		for _, name := range names {
			o.EnvOptions = append(o.EnvOptions, celgo.Variable(name, of))
		}
	}
	declare(cel.BuildNamespaceType(), cel.NamespaceVarName)
	declare(cel.BuildRequestType(), cel.RequestVarName)
	declare(object, cel.ObjectVarName, cel.OldObjectVarName)
	if hasParams {
		declare(params, cel.ParamsVarName)
	}
	o.EnvOptions = append(o.EnvOptions, celgo.Variable(cel.AuthorizerVarName, library.AuthorizerType))
	return environments().Extend(o)
}

// typeChecker finds the type of an expression without preparing its evaluation.
type typeChecker struct{ env *cel.CompositedCompiler }

// CompileCELExpression implements cel.Compiler.
func (c typeChecker) CompileCELExpression(
	e cel.ExpressionAccessor, _ cel.OptionalVariableDeclarations, mode environment.Type,
) cel.CompilationResult {
	env, err := c.env.Env(mode)
	if err != nil {
		return cel.CompilationResult{Error: &apiservercel.Error{Type: apiservercel.ErrorTypeInternal, Detail: err.Error()}}
	}
	ast, issues := env.Compile(e.GetExpression())
	if issues != nil {
		return cel.CompilationResult{Error: &apiservercel.Error{Type: apiservercel.ErrorTypeInvalid, Detail: issues.String()}}
	}
	return cel.CompilationResult{OutputType: ast.OutputType()}
}
