package oidc

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/google/cel-go/cel"
	"github.com/google/cel-go/common/types"
	"github.com/google/cel-go/common/types/ref"
	"k8s.io/apiserver/pkg/apis/apiserver"
	apiserverv1 "k8s.io/apiserver/pkg/apis/apiserver/v1"
	"k8s.io/apiserver/pkg/apis/apiserver/validation"
	authcel "k8s.io/apiserver/pkg/authentication/cel"
	"sigs.k8s.io/yaml"
)

// New validates the configuration and returns its providers. It contacts no provider; see Run.
func New(cfg Config) (*Issuers, error) {
	file, err := cfg.Read()
	if err != nil {
		return nil, err
	}
	s := &Issuers{cfg: cfg, file: file}
	s.byURL.Store(&map[string]*issuer{})
	if err := s.load(); err != nil {
		return nil, err
	}
	return s, nil
}

// load applies s.file, or changes nothing.
func (s *Issuers) load() error {
	file, err := decode(s.file)
	if err != nil {
		return err
	}
	expressions := compiler{sync.OnceValue(authcel.NewDefaultCompiler)}
	if errs := validation.ValidateAuthenticationConfiguration(expressions, file, []string{s.cfg.Own}); len(errs) > 0 {
		return errs.ToAggregate()
	}
	all := map[string]*issuer{}
	for _, a := range file.JWT {
		i, err := newIssuer(a, s.keysOf(a.Issuer), expressions)
		if err != nil {
			return err
		}
		all[a.Issuer.URL] = i
	}
	s.byURL.Store(&all)
	return nil
}

// keysOf returns the keys of a provider. With the same addresses and CA it keeps its keys, because it may
// be down.
func (s *Issuers) keysOf(want apiserver.Issuer) *keys {
	if old, ok := (*s.byURL.Load())[want.URL]; ok {
		was := old.config.Issuer
		if was.DiscoveryURL == want.DiscoveryURL && was.CertificateAuthority == want.CertificateAuthority {
			return old.keys
		}
	}
	return newKeys(want.URL, newProvider(want, s.cfg).fetch, s.cfg.Log)
}

func decode(text []byte) (*apiserver.AuthenticationConfiguration, error) {
	var file apiserverv1.AuthenticationConfiguration
	if err := yaml.UnmarshalStrict(text, &file); err != nil {
		return nil, err
	}
	const group = "apiserver.config.k8s.io"
	switch {
	case file.Kind != "AuthenticationConfiguration" || file.APIVersion != group+"/v1" && file.APIVersion != group+"/v1beta1":
		return nil, fmt.Errorf("apiVersion, kind: must be %s/v1 and AuthenticationConfiguration", group)
	case file.Anonymous != nil && (!file.Anonymous.Enabled || len(file.Anonymous.Conditions) > 0):
		return nil, errors.New("anonymous: not supported; remove the field: RBAC decides what anonymous users may read")
	}
	out := &apiserver.AuthenticationConfiguration{}
	return out, apiserverv1.Convert_v1_AuthenticationConfiguration_To_apiserver_AuthenticationConfiguration(&file, out, nil)
}

// compiler creates the CEL environments only if the configuration has an expression, because they are large.
type compiler struct{ get func() authcel.Compiler }

// CompileClaimsExpression implements authcel.Compiler.
func (c compiler) CompileClaimsExpression(e authcel.ExpressionAccessor) (authcel.CompilationResult, error) {
	result, err := c.get().CompileClaimsExpression(e)
	if err != nil {
		return result, err
	}
	result.Program = plainLists{result.Program}
	return result, nil
}

// CompileUserExpression implements authcel.Compiler.
func (c compiler) CompileUserExpression(e authcel.ExpressionAccessor) (authcel.CompilationResult, error) {
	return c.get().CompileUserExpression(e)
}

// plainLists returns lists of strings in a form that Kubernetes' authenticator accepts. It would refuse the
// result of a mapping such as claims.roles.split(',').
type plainLists struct{ cel.Program }

// ContextEval implements cel.Program.
func (p plainLists) ContextEval(ctx context.Context, input any) (ref.Val, *cel.EvalDetails, error) {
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
