package archtest

import (
	"cmp"
	"go/ast"
	"go/types"
	"strings"
)

// useCertparse is the advice of the rule that one package parses keys and certificates.
const useCertparse = "accepts keys of any size: use base/certparse"

// keyParsers lists the functions that parse keys or certificates, by the beginning of their names.
var keyParsers = []struct {
	path, name string // of the package
	prefix     string
	users      string // the packages that may call them
}{
	{"crypto/x509", "x509", "Parse", "base/certparse"},
	{"crypto/tls", "tls", "X509KeyPair", "base/certparse"},
	{"crypto/tls", "tls", "LoadX509KeyPair", ""},
	{"golang.org/x/crypto/ssh", "ssh", "Parse", ""},
	{"k8s.io/client-go/util/keyutil", "keyutil", "", ""},
	{"k8s.io/client-go/util/cert", "cert", "", ""},
	// A token's header can contain a key. oidc calls certparse.CheckToken first. satoken uses only go-jose v4, which
	// refuses a private key there.
	{"github.com/go-jose/go-jose/v4", "jose", "", "apiserver/oidc apiserver/satoken"},
	{"github.com/go-jose/go-jose/v4/jwt", "jwt", "", "apiserver/satoken"},
}

// oneKeyParser checks rule 16.
func (b *body) oneKeyParser() {
	// The client cannot import certparse, and parses only its user's own kubeconfig.
	if strings.HasPrefix(b.source.dir, "e2e/") || b.source.dir == "client" {
		return
	}
	ast.Inspect(b.file, func(n ast.Node) bool {
		if s, ok := n.(*ast.SelectorExpr); ok && b.parsesKeys(s) {
			b.report(b.source, b.line(s), "%s %s", types.ExprString(s), useCertparse)
		}
		return true
	})
	b.limitedChains()
}

// limitedChains checks that a file that asks for client certificates, or skips verification, limits the peer's chain.
func (b *body) limitedChains() {
	names := map[string]*ast.Ident{}
	ast.Inspect(b.file, func(n ast.Node) bool {
		if id, ok := n.(*ast.Ident); ok {
			names[id.Name] = id
		}
		return true
	})
	field := cmp.Or(names["InsecureSkipVerify"], names["ClientAuth"])
	if field != nil && names["tls"] != nil && names["CheckChain"] == nil {
		b.report(b.source, b.line(field), "%s without CheckChain %s", field.Name, useCertparse)
	}
}

// parsesKeys reports whether s names a parser that the file may not use.
func (b *body) parsesKeys(s *ast.SelectorExpr) bool {
	if s.Sel.Name == "AppendCertsFromPEM" {
		return true
	}
	for _, p := range keyParsers {
		if !strings.HasPrefix(s.Sel.Name, p.prefix) || lists(p.users, b.source.dir) {
			continue
		}
		for _, im := range b.source.imports {
			if im.path == p.path && selects(s, cmp.Or(im.as, p.name)) {
				return true
			}
		}
	}
	return false
}
