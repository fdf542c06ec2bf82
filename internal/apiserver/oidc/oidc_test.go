package oidc

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-jose/go-jose/v4"
	"k8s.io/apiserver/pkg/apis/apiserver"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/cost"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

const (
	issuerURL = "https://login.example.org"
	head      = "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\n"
	byEmail   = `claimMappings: {username: {claim: email, prefix: "oidc:"}, groups: {claim: groups, prefix: "oidc:"}}`
)

type object = map[string]any

func key(seed byte) *ecdsa.PrivateKey {
	k, err := ecdsa.ParseRawPrivateKey(elliptic.P256(), []byte{31: seed})
	if err != nil {
		panic(err)
	}
	return k
}

func fileWith(rest string) string {
	return head + "jwt: [{issuer: {url: " + issuerURL + ", audiences: [a, b], audienceMatchPolicy: MatchAny}, " + rest + "}]"
}

func open(file string) (*Issuers, error) {
	return New(Config{Read: func() ([]byte, error) { return []byte(file), nil }, Own: "https://own", Log: slog.New(slog.DiscardHandler)})
}

func configure(rest string) (*Issuers, error) { return open(fileWith(rest)) }

// started returns running Issuers in a synctest bubble, whose keys come from fetch.
func started(t *testing.T, rest string, fetch func(context.Context) ([]crypto.PublicKey, error)) *Issuers {
	t.Helper()
	s, err := configure(rest)
	if err != nil {
		t.Fatal(err)
	}
	(*s.byURL.Load())[issuerURL].keys.fetch = fetch
	var running sync.WaitGroup
	running.Go(func() { _ = s.Run(t.Context()) })
	t.Cleanup(running.Wait)
	synctest.Wait()
	return s
}

// sign returns a valid token with changed claims; nil removes a claim.
func sign(t *testing.T, alg jose.SignatureAlgorithm, key any, changes object) string {
	t.Helper()
	claims := object{"iss": issuerURL, "aud": "b", "sub": "7", "email": "ann@example.org", "exp": time.Now().Add(time.Hour).Unix()}
	maps.Copy(claims, changes)
	maps.DeleteFunc(claims, func(_ string, v any) bool { return v == nil })
	payload, err := json.Marshal(claims)
	if err != nil {
		t.Fatal(err)
	}
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: alg, Key: key}, nil)
	if err != nil {
		t.Fatal(err)
	}
	signed, err := signer.Sign(payload)
	if err != nil {
		t.Fatal(err)
	}
	token, err := signed.CompactSerialize()
	if err != nil {
		t.Fatal(err)
	}
	return token
}

func firstKey(context.Context) ([]crypto.PublicKey, error) {
	return []crypto.PublicKey{key(1).Public()}, nil
}

func TestClaims(t *testing.T) {
	const (
		bare  = `claimMappings: {username: {claim: sub, prefix: ""}, groups: {claim: groups, prefix: ""}, uid: {claim: id}}`
		rules = `claimValidationRules: [{claim: hd, requiredValue: home}, {expression: "!('blocked' in claims)", message: is blocked}],
			claimMappings: {username: {expression: "'u' + claims.sub"}, groups: {expression: "claims.roles.split(',')"},
				uid: {expression: claims.sub}, extra: [{key: example.org/team, valueExpression: "claims.?team.orValue('')"}]},
			userValidationRules: [{expression: "!('root' in user.groups)", message: no root}]`
		escaped = `claimValidationRules: [{expression: "!has(claims.a__dot__b)", message: is escaped},
			{expression: "claims.?nested.orValue({})[?'c.d'].orValue('') == '' && claims[?'e.f'].orValue('') == ''", message: is indexed}], ` + byEmail
	)
	if _, err := configure(rules); err != nil { // creates CEL's shared environments outside the bubbles
		t.Fatal(err)
	}
	for _, c := range []struct {
		config string
		claims object
		want   string
	}{
		{byEmail, nil, "oidc:ann@example.org  [] map[]"},
		{byEmail, object{"groups": []string{"dev", "system:masters"}, "email_verified": true}, "[oidc:dev oidc:system:masters]"},
		{byEmail, object{"groups": "dev", "jti": "x", "aud": []string{"c", "a"}},
			"[oidc:dev] map[authentication.kubernetes.io/credential-id:[JTI=x]]"},
		{byEmail, object{"groups": []int{1}}, "parse groups claim"},
		{byEmail, object{"groups": []string{"", "dev"}}, "[oidc:dev]"},
		{byEmail, object{"aud": "c"}, "expected audience"},
		{byEmail, object{"aud": nil}, "expected audience"},
		{byEmail, object{"exp": 1}, "expired"},
		{byEmail, object{"exp": nil}, "exp must be a number"},
		{byEmail, object{"nbf": 1 << 32}, "not before"},
		{byEmail, object{"email": nil}, "claim not present"},
		{byEmail, object{"email": ""}, "the value is empty"},
		{byEmail, object{"email_verified": false}, "email not verified"},
		{byEmail, object{"email_verified": "true"}, "parse 'email_verified' claim"},
		{byEmail, object{"_claim_names": object{"groups": "s"}, "_claim_sources": object{"s": object{}}}, "distributed"},
		{bare, object{"id": "i"}, "7 i [] map[]"},
		{bare, nil, "parse uid claim"},
		{bare, object{"id": "i", "groups": "system:masters"}, `"system:masters" is reserved`},
		{bare, object{"id": "i", "sub": "system:kube-scheduler"}, "is reserved"},
		{rules, object{"hd": "home", "roles": "a,b", "team": "t"}, "u7 7 [a b] map[example.org/team:[t]]"},
		{rules, object{"hd": "home", "roles": ""}, "u7 7 [] map[]"},
		{rules, object{"hd": []string{"home"}, "roles": "a"}, "parse claim hd"},
		{rules, object{"hd": "away", "roles": "a"}, "required claim hd value does not match"},
		{rules, object{"hd": "home", "roles": "a", "blocked": 1}, "is blocked"},
		{rules, object{"hd": "home", "roles": "a,root"}, "no root"},
		{rules, object{"hd": "home"}, "group claim expression"},
		{escaped, nil, "oidc:ann@example.org"},
		{escaped, object{"a.b": 1}, "is escaped"},
		{escaped, object{"e.f": "x"}, "is indexed"},
		{escaped, object{"nested": object{"c.d": "x"}}, "is indexed"},
	} {
		faketime.Test(t, func(t *testing.T) {
			u, ours, err := started(t, c.config, firstKey).User(t.Context(), sign(t, jose.ES256, key(1), c.claims))
			if got := fmt.Sprintln(u.Name, u.UID, u.Groups, u.Extra, err); !ours || !strings.Contains(got, c.want) {
				t.Errorf("%v: %v, %swant %s", c.claims, ours, got, c.want)
			}
		})
	}
}

func TestForgedTokens(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		s := started(t, byEmail, firstKey)
		public, err := key(1).PublicKey.Bytes()
		if err != nil {
			t.Fatal(err)
		}
		good := strings.Split(sign(t, jose.ES256, key(1), nil), ".")
		other := strings.Split(sign(t, jose.ES256, key(1), object{"sub": "8"}), ".")
		for name, token := range map[string]string{
			"another key":              sign(t, jose.ES256, key(2), nil),
			"the public key as secret": sign(t, jose.HS256, public, nil),
			"no signature":             base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"none"}`)) + "." + good[1] + ".",
			"other claims":             good[0] + "." + other[1] + "." + good[2],
		} {
			if u, _, err := s.User(t.Context(), token); err == nil || errors.Is(err, apierr.ErrUnavailable) {
				t.Errorf("%s: %v, %v", name, u, err)
			}
		}
		if _, _, err := s.User(t.Context(), cost.Token(issuerURL, 64)); !errors.Is(err, certparse.ErrUnsupported) {
			t.Errorf("a private key in the header: %v, want a refusal before the library parses it", err)
		}
		for _, token := range []string{"", "a.b.c", sign(t, jose.ES256, key(1), object{"iss": issuerURL + "/"})} {
			if _, ours, err := s.User(t.Context(), token); ours || err != nil {
				t.Errorf("%q: %v, %v", token, ours, err)
			}
		}
	})
}

// TestProviderComesAndGoes follows a provider that is down at first, replaces its key, and then stops answering.
func TestProviderComesAndGoes(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var current byte // 0 means that the provider does not answer
		fetches := 0
		serve := func(seed byte) (before int) {
			mu.Lock()
			defer mu.Unlock()
			before = fetches
			current = seed
			fetches = 0
			return before
		}
		s := started(t, byEmail, func(ctx context.Context) ([]crypto.PublicKey, error) {
			mu.Lock()
			seed := current
			fetches++
			mu.Unlock()
			if seed != 0 {
				return []crypto.PublicKey{key(seed).Public()}, nil
			}
			ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
			defer cancel()
			<-ctx.Done()
			return nil, ctx.Err()
		})
		check := func(when string, seed byte, want apierr.Kind, takes time.Duration) {
			t.Helper()
			synctest.Wait()
			began := time.Now()
			_, _, err := s.User(t.Context(), sign(t, jose.ES256, key(seed), nil))
			if apierr.KindOf(err) != want || time.Since(began) != takes {
				t.Errorf("%s: %v after %v, want %q after %v", when, err, time.Since(began), want, takes)
			}
		}
		const refused = apierr.ErrInternal // an error without a kind
		check("at the start", 1, apierr.ErrUnavailable, 0)
		serve(1)
		time.Sleep(fetchTimeout + longestRetry)
		check("when the provider is up", 1, "", 0)
		if got := s.Failure(); got != "" {
			t.Errorf("the provider is up, but Failure = %q", got)
		}
		serve(2)
		check("with a new key", 2, "", 0)
		serve(3)
		for range 100 {
			check("with a forged token", 9, refused, 0)
		}
		if n := serve(3); n != 0 {
			t.Errorf("forged tokens caused %d fetches", n)
		}
		time.Sleep(refreshEvery)
		check("with a withdrawn key", 2, refused, 0)
		serve(0)
		time.Sleep(refreshAfter)
		check("with an unknown key while the provider hangs", 9, apierr.ErrUnavailable, refreshWait)
		check("with a known key while the provider hangs", 3, "", 0)
		time.Sleep(24 * time.Hour)
		check("with an unknown key after a day", 9, apierr.ErrUnavailable, 0)
		check("with a known key after a day", 3, "", 0)
		if got := s.Failure(); !strings.HasSuffix(got, ": context deadline exceeded") {
			t.Errorf("the provider hangs, but Failure = %q", got)
		}
	})
}

func TestFailedFetchesAreLoggedOnceAMinute(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		const downFor = 10 * warnEvery
		ctx, cancel := context.WithTimeout(t.Context(), downFor)
		defer cancel()
		began := time.Now()
		fetch := func(context.Context) ([]crypto.PublicKey, error) {
			if time.Since(began) < warnEvery/2 {
				return nil, errors.New("no endpoints")
			}
			return nil, errors.New("unknown authority")
		}
		var log strings.Builder
		newKeys(issuerURL, fetch, slog.New(slog.NewTextHandler(&log, nil))).run(ctx)
		first := strings.Count(log.String(), "no endpoints")
		later := strings.Count(log.String(), "unknown authority")
		if first != 1 || later < 5 || later > 10 {
			t.Errorf("the log after %v:\n%swant the first cause once, and the second 5 to 10 times", downFor, &log)
		}
	})
}

func TestReload(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var file atomic.Pointer[string]
		var changes, fetches atomic.Int32
		s, err := configure(byEmail)
		if err != nil {
			t.Fatal(err)
		}
		s.cfg.Changed = func() { changes.Add(1) }
		s.cfg.Read = func() ([]byte, error) {
			if text := file.Load(); text != nil {
				return []byte(*text), nil
			}
			return nil, fs.ErrNotExist
		}
		(*s.byURL.Load())[issuerURL].keys.fetch = func(ctx context.Context) ([]crypto.PublicKey, error) {
			fetches.Add(1)
			return firstKey(ctx)
		}
		var running sync.WaitGroup
		running.Go(func() { _ = s.Run(t.Context()) })
		t.Cleanup(running.Wait)
		expires := time.Now().Add(time.Hour)
		token := sign(t, jose.ES256, key(1), nil)
		for i, step := range []struct {
			file    *string
			user    string // "" if the token is refused
			changes int32
		}{
			{nil, "oidc:ann@example.org", 0},
			{new("jwt: ["), "oidc:ann@example.org", 0},
			{new(fileWith(`claimMappings: {username: {claim: sub, prefix: u}}`)), "u7", 1},
			{new(fileWith(`claimValidationRules: [{claim: hd, requiredValue: home}], ` + byEmail)), "", 2},
			{new(head + "jwt: []"), "", 3},
		} {
			file.Store(step.file)
			time.Sleep(2 * reloadEvery)
			synctest.Wait()
			u, _, err := s.User(t.Context(), token)
			if s.Invalid() != (step.changes == 0) {
				t.Errorf("step %d: the file is invalid: %v", i, s.Invalid())
			}
			valid := s.StillValid(t.Context(), token) == nil
			if u.Name != step.user || valid != (step.user != "") || valid && !u.Expires.Equal(expires) || changes.Load() != step.changes {
				t.Errorf("step %d: %+v, %v; still valid: %v; %d changes", i, u, err, valid, changes.Load())
			}
		}
		time.Sleep(2 * refreshEvery)
		if fetches.Load() != 1 {
			t.Errorf("%d fetches; a provider must keep its keys, and not be asked after its removal", fetches.Load())
		}
	})
}

func TestRulesApplyToAcceptedTokens(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		s := started(t, `claimValidationRules: [{claim: hd, requiredValue: home}], `+byEmail, firstKey)
		for _, c := range []struct {
			name  string
			hd    string
			valid bool
		}{
			{"the rule holds", "home", true},
			{"the rule is broken", "away", false},
		} {
			err := s.StillValid(t.Context(), sign(t, jose.ES256, key(1), object{"hd": c.hd}))
			if (err == nil) != c.valid {
				t.Errorf("%s: StillValid = %v, want valid: %v", c.name, err, c.valid)
			}
		}
	})
}

func TestRulesSeeTheRealExpiry(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		s := started(t, `claimValidationRules: [{expression: "claims.exp - claims.nbf <= 100.0"}], `+byEmail, firstKey)
		now := time.Now().Unix()
		token := sign(t, jose.ES256, key(1), object{"nbf": now - 90, "exp": now + 10})
		if err := s.StillValid(t.Context(), token); err != nil {
			t.Errorf("a token that lives for 100 s is refused in its last minute: %v", err)
		}
	})
}

func TestBadConfigurations(t *testing.T) {
	jwt := func(issuer, rest string) string { return head + "jwt: [{issuer: {" + issuer + "}, " + rest + "}]" }
	const good = "url: https://a, audiences: [a]"
	for file, want := range map[string]string{
		"":                                   "apiVersion, kind",
		head + "jwts: []":                    `unknown field "jwts"`,
		head + "anonymous: {enabled: false}": "anonymous: not supported",
		jwt("url: http://a, audiences: [a]", byEmail):                      "jwt[0].issuer.url",
		jwt("url: https://own, audiences: [a]", byEmail):                   "disallowed issuers",
		jwt("url: https://a", byEmail):                                     "jwt[0].issuer.audiences",
		jwt(good+", certificateAuthority: x", byEmail):                     "certificateAuthority",
		jwt(good, "claimMappings: {username: {claim: sub}}"):               "username.prefix",
		jwt(good, "claimMappings: {username: {expression: claims.email}}"): "email_verified",
	} {
		if _, err := open(file); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", file, err, want)
		}
	}
}

// TestFetch fetches keys from a provider behind a Service.
func TestFetch(t *testing.T) {
	public, err := json.Marshal(jose.JSONWebKey{Key: key(1).Public()})
	if err != nil {
		t.Fatal(err)
	}
	const service = "https://dex.auth.svc.cluster.local:5556"
	discovery := func(issuer, keys string) string { return fmt.Sprintf(`{"issuer": %q, "jwks_uri": %q}`, issuer, keys) }
	large, err := json.Marshal(jose.JSONWebKey{Key: cost.PublicKey(8200)})
	if err != nil {
		t.Fatal(err)
	}
	documents := map[string]string{
		"/good": discovery(issuerURL, service+"/keys"), "/other": discovery("https://other", service+"/keys"),
		"/plain": discovery(issuerURL, "http://dex.auth.svc/keys"), "/nokeys": discovery(issuerURL, service+"/good"),
		"/large": strings.Repeat(" ", maxDocument) + discovery(issuerURL, service+"/keys"),
		"/keys": fmt.Sprintf(`{"keys": [{"kty": "new"}, {"kty": "oct", "k": "AAAA"}, {"use": "enc", %s, %s, %s]}`,
			public[1:], public, large),
	}
	srv := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/moved" {
			http.Redirect(w, r, "/good", http.StatusFound)
		}
		fmt.Fprint(w, documents[r.URL.Path])
	}))
	defer srv.Close()
	cfg := Config{Domain: "cluster.local", DialService: func(ctx context.Context, namespace, name string, port int32) (net.Conn, error) {
		if namespace != "auth" || name != "dex" || port != 5556 {
			return nil, fmt.Errorf("no service %s/%s:%d", namespace, name, port)
		}
		return new(net.Dialer).DialContext(ctx, "tcp", srv.Listener.Addr().String())
	}}
	ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: srv.Certificate().Raw}))
	for _, c := range []struct{ path, ca, want string }{
		{"/good", ca, "1 <nil>"}, {"/good", "", "certificate"}, {"/other", ca, "names the issuer"}, {"/plain", ca, "must begin with https"},
		{"/nokeys", ca, "must have a list"}, {"/large", ca, "EOF"}, {"/moved", ca, "302"},
	} {
		p := newProvider(apiserver.Issuer{URL: issuerURL, DiscoveryURL: service + c.path, CertificateAuthority: c.ca}, cfg)
		p.transport.TLSClientConfig.ServerName = "example.com" // the name in httptest's certificate
		testkit.Eventually(t, 2*time.Minute, func() error {    // a fetch may time out on a busy machine
			set, err := p.fetch(t.Context())
			if got := fmt.Sprint(len(set), err); !strings.Contains(got, c.want) {
				return fmt.Errorf("%s: %s, want %s", c.path, got, c.want)
			}
			return nil
		})
	}
}
