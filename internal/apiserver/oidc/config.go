package oidc

import (
	"errors"
	"fmt"
	"regexp"
	"sync"

	"k8s.io/apiserver/pkg/apis/apiserver"
	apiserverv1 "k8s.io/apiserver/pkg/apis/apiserver/v1"
	"k8s.io/apiserver/pkg/apis/apiserver/validation"
	authcel "k8s.io/apiserver/pkg/authentication/cel"
	"sigs.k8s.io/yaml"
)

// New validates the configuration and returns its providers. It contacts no provider; see Run.
func New(cfg Config) (s *Issuers, err error) {
	s = &Issuers{cfg: cfg}
	s.byURL.Store(&map[string]*issuer{})
	if s.file, err = cfg.Read(); err == nil {
		err = s.load()
	}
	if err != nil {
		return nil, err
	}
	return s, nil
}

// load applies s.file, or changes nothing. A provider with the same addresses and CA keeps its keys, because it may be down.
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
		compiled, errs := validation.CompileAndValidateJWTAuthenticator(expressions, a, nil)
		if len(errs) > 0 {
			return errs.ToAggregate()
		}
		i := &issuer{a, compiled, newKeys(a.Issuer.URL, newProvider(a.Issuer, s.cfg).fetch, s.cfg.Log)}
		if was, ok := (*s.byURL.Load())[a.Issuer.URL]; ok && was.Issuer.DiscoveryURL == a.Issuer.DiscoveryURL &&
			was.Issuer.CertificateAuthority == a.Issuer.CertificateAuthority {
			i.keys = was.keys
		}
		all[a.Issuer.URL] = i
	}
	s.byURL.Store(&all)
	return nil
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
	if err := refuseEscapes(e); err != nil {
		return authcel.CompilationResult{}, err
	}
	return c.get().CompileClaimsExpression(e)
}

// CompileUserExpression implements authcel.Compiler.
func (c compiler) CompileUserExpression(e authcel.ExpressionAccessor) (authcel.CompilationResult, error) {
	if err := refuseEscapes(e); err != nil {
		return authcel.CompilationResult{}, err
	}
	return c.get().CompileUserExpression(e)
}

// refuseEscapes refuses escaped names such as a__dot__b. They would match no claim, so a rule that forbids a claim would pass.
func refuseEscapes(e authcel.ExpressionAccessor) error {
	if escape := regexp.MustCompile(`__[a-z]+__`).FindString(e.GetExpression()); escape != "" {
		return fmt.Errorf("the escape %s is not supported; write the name as an index, such as claims['a.b']", escape)
	}
	return nil
}
