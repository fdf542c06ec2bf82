package oidc

import (
	"context"
	"time"

	"github.com/google/cel-go/cel"
	"github.com/google/cel-go/common/types"
	"github.com/google/cel-go/common/types/ref"
	"github.com/google/cel-go/common/types/traits"
	authcel "k8s.io/apiserver/pkg/authentication/cel"
)

// compiler creates the CEL environments only if the configuration has an expression, because they are large.
type compiler struct{ get func() authcel.Compiler }

// CompileClaimsExpression implements authcel.Compiler.
func (c compiler) CompileClaimsExpression(e authcel.ExpressionAccessor) (authcel.CompilationResult, error) {
	result, err := c.get().CompileClaimsExpression(e)
	if err != nil {
		return result, err
	}
	result.Program = claimsProgram{result.Program}
	return result, nil
}

// CompileUserExpression implements authcel.Compiler.
func (c compiler) CompileUserExpression(e authcel.ExpressionAccessor) (authcel.CompilationResult, error) {
	return c.get().CompileUserExpression(e)
}

// claimsProgram makes two usual expressions work that Kubernetes' authenticator (v0.37) compiles, but then
// fails for every token: 'name' in claims, and a mapping to claims.roles.split(',').
type claimsProgram struct{ cel.Program }

// claimsMap gives the claims the type of a map, which the operator in needs. It also shows the token's own
// expiry, which VerifySignature may have replaced in the payload.
type claimsMap struct {
	traits.Mapper
	expires time.Time
}

// Find implements traits.Mapper.
func (c claimsMap) Find(key ref.Val) (ref.Val, bool) {
	if key == types.String("exp") {
		return types.Double(c.expires.Unix()), true
	}
	return c.Mapper.Find(key)
}

// Get implements traits.Indexer.
func (c claimsMap) Get(key ref.Val) ref.Val {
	if value, found := c.Find(key); found {
		return value
	}
	return c.Mapper.Get(key)
}

// Type implements ref.Val.
func (claimsMap) Type() ref.Type { return types.MapType }

// ContextEval implements cel.Program. It returns a list of strings in the form that the authenticator accepts.
func (p claimsProgram) ContextEval(ctx context.Context, input any) (ref.Val, *cel.EvalDetails, error) {
	variables, err := cel.NewActivation(input)
	if err != nil {
		return nil, nil, err
	}
	value, _ := variables.ResolveName("claims")
	if claims, ok := value.(traits.Mapper); ok {
		a := ctx.Value(attemptKey{}).(*attempt)
		input = map[string]any{"claims": claimsMap{Mapper: claims, expires: a.expires}}
	}
	result, details, err := p.Program.ContextEval(ctx, input)
	if err != nil {
		return result, details, err
	}
	texts, ok := result.Value().([]string)
	if !ok {
		return result, details, nil
	}
	items := make([]ref.Val, len(texts))
	for i, text := range texts {
		items[i] = types.String(text)
	}
	return types.NewRefValList(types.DefaultTypeAdapter, items), details, nil
}
