package oidc

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/google/cel-go/common/types"
	"github.com/google/cel-go/common/types/ref"
	"github.com/google/cel-go/common/types/traits"
	authcel "k8s.io/apiserver/pkg/authentication/cel"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
)

const (
	// reserved begins the names of the cluster's own users and groups, which a provider must not be able to assign.
	reserved = "system:"
	// extraCredential is the extra attribute that identifies a token in the audit log.
	extraCredential = "authentication.kubernetes.io/credential-id"
)

// user checks the claims of a verified token against the rules, and maps them to a user.
func (i *issuer) user(ctx context.Context, claims map[string]any) (u api.User, err error) {
	if err := i.checkClaims(ctx, claims); err != nil {
		return u, err
	}
	m, compiled := i.ClaimMappings, i.expressions
	if u.Name, err = text(mapped(ctx, claims, m.Username.Claim, compiled.Username)); err != nil {
		return u, fmt.Errorf("claimMappings.username: %w", err)
	} else if u.Name == "" {
		return u, errors.New("claimMappings.username: the value is empty")
	}
	u.Name = ptr.Deref(m.Username.Prefix, "") + u.Name
	if m.UID.Claim != "" || compiled.UID != nil {
		if u.UID, err = text(mapped(ctx, claims, m.UID.Claim, compiled.UID)); err != nil {
			return u, fmt.Errorf("claimMappings.uid: %w", err)
		}
	}
	if u.Groups, err = texts(mapped(ctx, claims, m.Groups.Claim, compiled.Groups)); err != nil {
		return u, fmt.Errorf("claimMappings.groups: %w", err)
	}
	for n, g := range u.Groups {
		u.Groups[n] = ptr.Deref(m.Groups.Prefix, "") + g
	}
	if u.Extra, err = i.extra(ctx, claims); err != nil {
		return u, fmt.Errorf("claimMappings.extra: %w", err)
	}
	return u, i.checkUser(ctx, u)
}

func (i *issuer) checkClaims(ctx context.Context, claims map[string]any) error {
	for _, rule := range i.ClaimValidationRules {
		if rule.Claim != "" && claims[rule.Claim] != rule.RequiredValue {
			return fmt.Errorf("claimValidationRules: the claim %s must be %q", rule.Claim, rule.RequiredValue)
		}
	}
	if verified, ok := claims["email_verified"]; ok && verified != true && i.ClaimMappings.Username.Claim == "email" {
		return errors.New("the provider has not verified the email address")
	}
	if elsewhere, _ := claims["_claim_names"].(map[string]any); elsewhere[i.ClaimMappings.Groups.Claim] != nil {
		return errors.New("the groups are a distributed claim, which is not supported; make the provider put them into the token")
	}
	if rules := i.expressions.ClaimValidationRules; rules != nil {
		if err := allTrue(rules.EvalClaimMappings(ctx, value(claims))); err != nil {
			return fmt.Errorf("claimValidationRules: %w", err)
		}
	}
	return nil
}

func (i *issuer) checkUser(ctx context.Context, u api.User) error {
	for _, name := range append(slices.Clip(u.Groups), u.Name) {
		if strings.HasPrefix(name, reserved) {
			return fmt.Errorf("the name %q is reserved; set a prefix in claimMappings", name)
		}
	}
	if rules := i.expressions.UserValidationRules; rules != nil {
		user := map[string]any{"username": u.Name, "uid": u.UID, "groups": u.Groups, "extra": u.Extra}
		if err := allTrue(rules.EvalUser(ctx, value(user))); err != nil {
			return fmt.Errorf("userValidationRules: %w", err)
		}
	}
	return nil
}

func (i *issuer) extra(ctx context.Context, claims map[string]any) (map[string][]string, error) {
	out := map[string][]string{}
	if id, _ := claims["jti"].(string); id != "" {
		out[extraCredential] = []string{"JTI=" + id}
	}
	if i.expressions.Extra == nil {
		return out, nil
	}
	results, err := i.expressions.Extra.EvalClaimMappings(ctx, value(claims))
	if err != nil {
		return nil, err
	}
	for _, r := range results {
		key := r.ExpressionAccessor.(*authcel.ExtraMappingExpression).Key
		values, err := texts(r.EvalResult, nil)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", key, err)
		} else if len(values) > 0 {
			out[key] = values
		}
	}
	return out, nil
}

func value(m map[string]any) traits.Mapper {
	return types.NewStringInterfaceMap(types.DefaultTypeAdapter, m)
}

// mapped returns the result of the expression if there is one, and otherwise the claim. A missing claim is null.
func mapped(ctx context.Context, claims map[string]any, claim string, expression authcel.ClaimsMapper) (ref.Val, error) {
	if expression != nil {
		result, err := expression.EvalClaimMapping(ctx, value(claims))
		return result.EvalResult, err
	}
	if claim == "" {
		return types.NullValue, nil
	}
	return types.DefaultTypeAdapter.NativeToValue(claims[claim]), nil
}

// text converts a result to a string.
func text(v ref.Val, err error) (string, error) {
	s, ok := v.(types.String)
	if err == nil && !ok {
		err = fmt.Errorf("the value must be a string, not %s", v.Type().TypeName())
	}
	return string(s), err
}

// texts converts null, a string or a list of strings to a list without empty strings.
func texts(v ref.Val, err error) (out []string, _ error) {
	if _, null := v.(types.Null); err != nil || null {
		return nil, err
	}
	list, ok := v.(traits.Lister)
	if !ok {
		list = types.NewRefValList(types.DefaultTypeAdapter, []ref.Val{v})
	}
	for items := list.Iterator(); items.HasNext() == types.True; {
		s, err := text(items.Next(), nil)
		if err != nil {
			return nil, err
		} else if s != "" {
			out = append(out, s)
		}
	}
	return out, nil
}

// allTrue returns an error for the first rule whose result is not true.
func allTrue(results []authcel.EvaluationResult, err error) error {
	for _, r := range results {
		if r.EvalResult == types.True {
			continue
		}
		message := ""
		switch rule := r.ExpressionAccessor.(type) {
		case *authcel.ClaimValidationCondition:
			message = rule.Message
		case *authcel.UserValidationCondition:
			message = rule.Message
		}
		return fmt.Errorf("%s is not true: %s", r.ExpressionAccessor.GetExpression(), message)
	}
	return err
}
