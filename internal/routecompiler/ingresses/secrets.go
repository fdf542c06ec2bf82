package ingresses

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/base/lazyregexp"
	"github.com/wherry-project/wherry/internal/routecompiler/memo"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	maxKeyPair = 64 << 10
	missing    = "does not exist"
)

// secretReader reads Secrets, and parses each certificate once for each version of its Secret.
type secretReader struct {
	objects  Objects
	keyPairs *memo.Table[keyPair]
}

// secret returns a Secret, or nil.
func (r secretReader) secret(namespace, name string) *corev1.Secret {
	key := api.Key{Resource: "secrets", Namespace: namespace, Name: name}
	s, _ := r.objects.Lookup(key).(*corev1.Secret)
	return s
}

// keyPair is a parsed TLS Secret. A fault continues a sentence that begins with the Secret.
type keyPair struct {
	*routing.KeyPair
	key   string // in Config.KeyPairs
	size  int
	fault string
	// otherNames is the fault for a host that the certificate does not cover.
	otherNames string
}

// keyPair returns a Secret's certificate if it is valid for a host. Expiry does not count: the result must not depend on
// the time, and an expired certificate is no worse than a self-signed one.
func (r secretReader) keyPair(namespace, name, host string) keyPair {
	s := r.secret(namespace, name)
	if s == nil {
		return keyPair{fault: missing}
	}
	p := r.keyPairs.Get(s, func() keyPair { return parseKeyPair(s) })
	if p.fault == "" && host != routing.AnyHost && !p.Covers(host) {
		p.fault = p.otherNames
	}
	return p
}

// keyPairByKey is keyPair for NAMESPACE/SECRET.
func (r secretReader) keyPairByKey(key, host string) keyPair {
	namespace, name, _ := strings.Cut(key, "/")
	return r.keyPair(namespace, name, host)
}

func parseKeyPair(s *corev1.Secret) keyPair {
	cert := s.Data[corev1.TLSCertKey]
	key := s.Data[corev1.TLSPrivateKeyKey]
	if len(cert)+len(key) > maxKeyPair {
		return keyPair{fault: fmt.Sprintf("has a certificate and key of more than %d KiB", maxKeyPair>>10)}
	}
	pair, err := certparse.KeyPair(cert, key)
	if err != nil {
		return keyPair{fault: fmt.Sprintf("has no valid tls.crt and tls.key (%.200s)", err)}
	}
	names := pair.Leaf.DNSNames
	if len(names) == 0 {
		names = []string{pair.Leaf.Subject.CommonName} // as ingress-nginx does
	}
	p := keyPair{KeyPair: &routing.KeyPair{Certificate: string(cert), Key: string(key)}, key: s.Namespace + "/" + s.Name}
	for _, name := range names {
		if name != "" {
			p.Names = append(p.Names, strings.ToLower(name))
		}
	}
	p.otherNames = fmt.Sprintf("has a certificate for other names (%.200q)", strings.Join(p.Names, ", "))
	slices.Sort(p.Names)
	p.size = encodedSize(p.KeyPair)
	return p
}

// passwords is a parsed Secret for basic authentication. A fault continues a sentence that begins with the Secret, and
// quotes nothing from it.
type passwords struct {
	users map[string]string
	size  int
	fault string
}

func (a *authResolver) passwords(in *ingress) passwords {
	switch s := a.secrets.secret(in.Namespace, in.authSecret); {
	case s == nil:
		return passwords{fault: missing}
	case in.authMap:
		return a.authMap.Get(s, func() passwords {
			var lines []string
			for _, user := range slices.Sorted(maps.Keys(s.Data)) {
				lines = append(lines, user+":"+string(s.Data[user]))
			}
			return parsePasswords(lines, "key")
		})
	default:
		return a.authFiles.Get(s, func() passwords {
			if len(s.Data["auth"]) == 0 {
				return passwords{fault: `has no key "auth"`}
			}
			return parsePasswords(strings.Split(string(s.Data["auth"]), "\n"), "line")
		})
	}
}

// hashSyntax limits the cost of bcrypt to 14, at which one check takes about a second.
var hashSyntax = lazyregexp.New(`^(\$2[aby]\$(0[4-9]|1[0-4])\$[./A-Za-z0-9]{53}|\$apr1\$[!-#%-~]{1,8}\$[./A-Za-z0-9]{22}|` +
	`\{SHA\}[+/A-Za-z0-9]{27}=)$`)

// parsePasswords reads lines of the form USER:HASH[:COMMENT]. unit is what a fault calls a line.
func parsePasswords(lines []string, unit string) passwords {
	p := passwords{users: map[string]string{}}
	for i, line := range lines {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		user, rest, _ := strings.Cut(line, ":")
		hash, _, _ := strings.Cut(rest, ":")
		if user == "" || !hashSyntax().MatchString(hash) {
			return passwords{fault: fmt.Sprintf("has no user with a bcrypt (cost 4 to 14), apr1 or SHA hash in %s %d", unit, i+1)}
		}
		if _, ok := p.users[user]; !ok {
			p.users[user] = hash
			p.size += encodedSize(user, hash) + 64
		}
	}
	if len(p.users) == 0 {
		return passwords{fault: "has no users"}
	}
	return p
}
