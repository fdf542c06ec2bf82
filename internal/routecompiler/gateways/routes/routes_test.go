package routes

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/routing"
)

// parse takes the fields of a spec in YAML.
func parse(t *testing.T, kind, fields string) *Spec {
	t.Helper()
	var spec any
	if err := yaml.Unmarshal([]byte("{"+strings.ReplaceAll(fields, "\t", " ")+"}"), &spec); err != nil {
		t.Fatal(err)
	}
	return Parse(kind, "id", spec)
}

func describe(m Match) string {
	return map[routing.Match]string{routing.Exact: "=", routing.Full: "~"}[m.Type] + m.Path
}

func TestDefaults(t *testing.T) {
	for kind, want := range map[string]string{HTTP: "/", GRPC: "/", TLS: "", TCP: ""} {
		s := parse(t, kind, "")
		if len(s.Rules) != 1 || s.Matches != 1 || !slices.Equal(s.Hostnames, []string{routing.AnyHost}) {
			t.Fatalf("an empty %s is %+v, want one rule with one match for any host", kind, s)
		}
		if r := s.Rules[0]; describe(r.Matches[0]) != want || r.Fault.Exists() || r.Auth != nil {
			t.Errorf("an empty %s has the rule %+v, want the path %q, no fault and no login", kind, r, want)
		}
	}
}

func TestPrecedenceOfPaths(t *testing.T) {
	for _, tt := range []struct {
		kind, matches string
		want          []string
	}{
		{HTTP, `{}, {path: {value: /a}}, {path: {value: /long/}}, {path: {type: RegularExpression, value: "/r.*"}},
			{path: {type: Exact, value: /a%20b}}`, []string{"=/a b", "~/r.*", "/long", "/a", "/"}},
		{GRPC, `{}, {method: {method: Get}}, {method: {service: s}}, {method: {service: p.S, method: Get}},
			{method: {type: RegularExpression, service: "^p.*$"}}`, []string{"=/p.S/Get", "~/(?:p.*)/(?:[^/]+)", "/s", "~/[^/]+/Get", "/"}},
	} {
		matches := parse(t, tt.kind, "rules: [{matches: ["+tt.matches+"]}]").Rules[0].Matches
		slices.SortStableFunc(matches, func(a, b Match) int { return a.Compare(&b) })
		var got []string
		for _, m := range matches {
			got = append(got, describe(m))
		}
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tt.kind, diff)
		}
	}
}

func TestKeyIgnoresTheSpelling(t *testing.T) {
	m := parse(t, HTTP, `rules: [{matches: [
		{path: {value: /a/}, headers: [{name: x-a, value: v}, {name: x-b, value: v}]},
		{path: {value: /a}, headers: [{name: X-B, value: v}, {name: X-A, value: v}, {name: x-a, value: later}]},
		{path: {value: /a}, headers: [{name: X-A, value: v}]}]}]`).Rules[0].Matches
	if m[0].Key != m[1].Key || m[0].Key == m[2].Key {
		t.Errorf("the keys are %s, %s and %s; want only the first two to be equal", m[0].Key, m[1].Key, m[2].Key)
	}
}

func TestBrokenMatchSelectsAllThatItCouldMean(t *testing.T) {
	for _, tt := range []struct{ kind, match, want string }{
		{HTTP, `{path: {type: RegularExpression, value: "^/admin(?!x)"}}`, "~/admin(?s:.*)"},
		{HTTP, `{path: {value: /a}, headers: [{type: Glob, name: h, value: v}]}`, "/a"},
		{GRPC, `{method: {type: RegularExpression, service: "("}}`, "~/(?s:.*)"},
	} {
		m := parse(t, tt.kind, "rules: [{}, {matches: ["+tt.match+"]}]").Rules[1].Matches[0]
		if describe(m) != tt.want || !strings.HasPrefix(m.Broken, "spec.rules[1]: ") {
			t.Errorf("%s: got %s, broken by %q; want %s, and the rule's field", tt.match, describe(m), m.Broken, tt.want)
		}
	}
}

func TestFaultFailsOnlyItsRule(t *testing.T) {
	const redirect, rewrite = "{type: RequestRedirect, requestRedirect: {}}", "{type: URLRewrite, urlRewrite: {}}"
	for _, tt := range []struct{ name, kind, rule, want string }{
		{"an unknown filter", HTTP, "filters: [{type: JWT}]", "UnsupportedValue"},
		{"an unknown filter of a backend", GRPC, "backendRefs: [{name: web, filters: [{type: JWT}]}]", "UnsupportedValue"},
		{"an extension", GRPC, "filters: [{type: ExtensionRef, extensionRef: {kind: Middleware, name: auth}}]", "InvalidKind"},
		{"a repeated filter", HTTP, "filters: [" + rewrite + ", " + rewrite + "]", "IncompatibleFilters"},
		{"a redirect with a rewrite", HTTP, "filters: [" + redirect + ", " + rewrite + "]", "IncompatibleFilters"},
		{"a wrong status code", HTTP, "filters: [{type: RequestRedirect, requestRedirect: {statusCode: 200}}]", "UnsupportedValue"},
		{"a line break in a header", HTTP,
			`filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: a, value: "b\nc"}]}}]`, "UnsupportedValue"},
		{"authentication at a backend", HTTP,
			"backendRefs: [{name: web, filters: [{type: ExternalAuth, externalAuth: {protocol: HTTP}}]}]", "UnsupportedValue"},
		{"a timeout without a unit", HTTP, "timeouts: {request: '5'}", "UnsupportedValue"},
	} {
		rules := parse(t, tt.kind, "rules: [{}, {"+tt.rule+"}]").Rules
		if f := rules[1].Fault; f.Reason != tt.want || !strings.HasPrefix(f.Message, "spec.rules[1]: ") || rules[0].Fault.Exists() {
			t.Errorf("%s: the faults are %+v and %+v, want %s for the second rule", tt.name, rules[0].Fault, f, tt.want)
		}
	}
}

func TestUnknownFieldFailsEveryRule(t *testing.T) {
	for _, kind := range []string{HTTP, GRPC, TCP} {
		s := parse(t, kind, "parentRefs: [{name: edge}], rules: [{}, {authorization: {}}]")
		if len(s.Parents) != 1 || len(s.Rules) == 0 || slices.ContainsFunc(s.Rules, func(r Rule) bool { return !r.Fault.Exists() }) {
			t.Errorf("the %s is %+v, want its parent, and a fault in each rule", kind, s)
		}
	}
}

func TestRetriesAreLimited(t *testing.T) {
	s := parse(t, HTTP, "rules: [{timeouts: {request: 1m}, retry: {attempts: 99, codes: [503], backoff: 1s}}]")
	want := &routing.Limits{Request: time.Minute, Retries: maxRetries, RetryCodes: []int{503}, Backoff: time.Second}
	if diff := cmp.Diff(want, s.Rules[0].Limits); diff != "" || len(s.Notices) != 1 {
		t.Errorf("notices %q, want one; limits (-want +got):\n%s", s.Notices, diff)
	}
}

func TestReferencesIncludeThoseOfFilters(t *testing.T) {
	s := parse(t, HTTP, `rules: [{
		backendRefs: [{name: web, filters: [{type: RequestMirror, requestMirror: {backendRef: {name: inner}}}]}],
		filters: [{type: RequestMirror, requestMirror: {backendRef: {name: outer}}},
			{type: ExternalAuth, externalAuth: {protocol: HTTP, backendRef: {name: auth}}}]}]`)
	var got []string
	for _, ref := range s.References {
		got = append(got, string(ref.Name))
	}
	if diff := cmp.Diff([]string{"web", "outer", "inner", "auth"}, got); diff != "" {
		t.Errorf("references (-want +got):\n%s", diff)
	}
}

func TestBrokenMatchCountsAsAnExpression(t *testing.T) {
	size := func(path string) int {
		return parse(t, HTTP, `rules: [{matches: [{path: {type: RegularExpression, value: "`+path+`"}}]}]`).Size
	}
	start := "/" + strings.Repeat("k", 1020)
	if got, want := size(start+"("), size(start); got < want {
		t.Errorf("a broken match counts as %d bytes, want at least the %d of its literal start", got, want)
	}
}

// A protected rule that misses its methods leaves them to an open route.
func TestAnchorsOfAGRPCExpressionApplyToItsName(t *testing.T) {
	names := []string{"Get", "get", "Put", "GetPut", "Ge", "pkg.Get", "$", "^Get", "Get$"}
	for _, expression := range []string{
		`^Get$`, `^Get$|^Put$`, `(?i)^get`, `(^Get$)`, `\AGet\z`, `(?m)^Get$`, `(^|pkg\.)Get($|Put)`, `^Get$|^Ge$`,
		`^[^P]+$`, `[]$^]`, `[[:^alpha:]$]`, `Get\$`, `\^Get`, `\Q^Get\E$`, `^\p{^Lu}+`,
	} {
		alone, err := routing.FullRegexp(expression)
		if err != nil {
			t.Fatal(err)
		}
		for field, format := range map[string]string{"service": "/%s/Any", "method": "/any/%s"} {
			m := grpcExpression(t, field, expression)
			inPath, err := routing.FullRegexp(m.Path)
			if err != nil || m.Broken != "" {
				t.Errorf("the %s %s is broken by %q, error %v", field, expression, m.Broken, err)
				continue
			}
			for _, name := range names {
				if got, want := inPath.MatchString(fmt.Sprintf(format, name)), alone.MatchString(name); got != want {
					t.Errorf("the %s %s matches %s: got %t, want %t", field, expression, name, got, want)
				}
			}
		}
	}
}

func TestAnchorWithinAGRPCNameBreaksItsMatch(t *testing.T) {
	for _, expression := range []string{`.*(^|\.)Get`, `Get($|Put).*`, `(^Get)+`, `Get$?`} {
		for _, field := range []string{"service", "method"} {
			if m := grpcExpression(t, field, expression); m.Broken == "" || describe(m) != "~/(?s:.*)" {
				t.Errorf("the %s %s gives %s, broken by %q; want a broken match of all paths", field, expression, describe(m), m.Broken)
			}
		}
	}
}

func grpcExpression(t *testing.T, field, expression string) Match {
	t.Helper()
	rules := fmt.Sprintf("rules: [{matches: [{method: {type: RegularExpression, %s: '%s'}}]}]", field, expression)
	return parse(t, GRPC, rules).Rules[0].Matches[0]
}
