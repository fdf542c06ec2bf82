package oidc

import (
	"errors"
	"fmt"
	"sync"

	"k8s.io/apiserver/pkg/apis/apiserver"
	apiserverv1 "k8s.io/apiserver/pkg/apis/apiserver/v1"
	"k8s.io/apiserver/pkg/apis/apiserver/validation"
	authcel "k8s.io/apiserver/pkg/authentication/cel"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api/expression"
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
	expressions := compiler{sync.OnceValue(func() authcel.Compiler {
		expression.LimitQuantities()
		return authcel.NewDefaultCompiler()
	})}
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
	knownVersion := file.APIVersion == group+"/v1" || file.APIVersion == group+"/v1beta1"
	if file.Kind != "AuthenticationConfiguration" || !knownVersion {
		return nil, fmt.Errorf("apiVersion, kind: must be %s/v1 and AuthenticationConfiguration", group)
	}
	// A restriction of anonymous requests is refused, not ignored: the administrator would rely on it.
	if a := file.Anonymous; a != nil {
		if !a.Enabled || len(a.Conditions) > 0 {
			return nil, errors.New("anonymous: not supported; remove the field: RBAC decides what anonymous users may read")
		}
	}
	out := &apiserver.AuthenticationConfiguration{}
	return out, apiserverv1.Convert_v1_AuthenticationConfiguration_To_apiserver_AuthenticationConfiguration(&file, out, nil)
}
