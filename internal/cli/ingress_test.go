package cli

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"sigs.k8s.io/yaml"
)

// pemPair returns a certificate and its key as they stand in a Secret.
func pemPair(t *testing.T, name string, year int) (cert, key string) {
	t.Helper()
	private := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	template := &x509.Certificate{DNSNames: []string{name}, NotAfter: time.Date(year, 1, 2, 0, 0, 0, 0, time.UTC)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		t.Fatal(err)
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	encode := func(kind string, der []byte) string {
		return base64.StdEncoding.EncodeToString(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	return encode("CERTIFICATE", der), encode("PRIVATE KEY", keyDER)
}

// forbidden stands for an object that the user may not read.
const forbidden = "FORBIDDEN"

// fixedAPI serves objects in YAML by their paths. Other paths get the status otherwise.
func fixedAPI(t *testing.T, otherwise int, objects map[string]string) string {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("KUBECONFIG", "")
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		text, ok := objects[r.URL.Path]
		if !ok {
			w.WriteHeader(otherwise)
			return
		}
		if text == forbidden {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		body, err := yaml.YAMLToJSON([]byte(text))
		if err != nil {
			t.Error(err)
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write(body)
	}))
	t.Cleanup(s.Close)
	return "--server=" + s.URL
}

func TestIngressList(t *testing.T) {
	ingress := func(namespace, name, host, service, annotations, tls string) string {
		return fmt.Sprintf(`
- metadata: {namespace: %s, name: %s, annotations: {%s}}
  status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
  spec:
    tls: [%s]
    rules: [{host: %s, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: %s, port: {number: 80}}}}]}}]`,
			namespace, name, annotations, tls, host, service)
	}
	const nginx, managed = "nginx.ingress.kubernetes.io/", `wherry.dev/certificates: "true"`
	shop := "items:" +
		ingress("shop", "a", "a.example.com", "web", nginx+"auth-type: basic, "+nginx+"auth-secret: users", "{secretName: a}") +
		ingress("shop", "a-next", "a.example.com", "next", nginx+`canary: "true", `+nginx+`canary-weight: "20", `+
			nginx+"canary-by-header: beta", "") +
		ingress("shop", "b", "b.example.com", "web", managed, "{hosts: [b.example.com]}") +
		ingress("shop", "c", "c.home.arpa", "gone", managed, "{hosts: [c.home.arpa]}")
	const services = `items:
- {metadata: {namespace: shop, name: web}, spec: {ports: [{port: 80}]}}
- {metadata: {namespace: shop, name: next}, spec: {ports: [{port: 80}]}}`
	const endpoints = `items:
- metadata: {namespace: shop, labels: {kubernetes.io/service-name: web}}
  ports: [{port: 8080}]
  endpoints: [{addresses: [10.0.0.1]}, {addresses: [10.0.0.2]}, {addresses: [10.0.0.3], conditions: {ready: false}}]
- metadata: {namespace: shop, labels: {kubernetes.io/service-name: next}}
  ports: [{port: 8080}]
  endpoints: [{addresses: [10.0.0.4]}]`
	cert, key := pemPair(t, "a.example.com", 2001)
	issued, _ := pemPair(t, "b.example.com", 2999)
	users := base64.StdEncoding.EncodeToString([]byte("ann:{SHA}" + strings.Repeat("A", 27) + "="))
	pair := "{metadata: {namespace: shop, name: a}, data: {tls.crt: " + cert + ", tls.key: " + key + "}}"
	admin := fixedAPI(t, http.StatusNotFound, map[string]string{
		"/apis/networking.k8s.io/v1/ingresses": shop +
			ingress("blog", "d", "d.example.com", "web", nginx+"permanent-redirect: 'https://example.org'", ""),
		"/apis/networking.k8s.io/v1/ingressclasses": "{}",
		"/api/v1/services":                          services,
		"/apis/discovery.k8s.io/v1/endpointslices":  endpoints,
		"/api/v1/namespaces/shop/secrets/a":         pair,
		"/api/v1/namespaces/shop/secrets/users":     "data: {auth: " + users + "}",
		"/api/v1/namespaces/wherry-ingress/secrets": "items: [{data: {value: " + issued + "}}]",
	})
	viewer := fixedAPI(t, http.StatusForbidden, map[string]string{
		"/apis/networking.k8s.io/v1/namespaces/shop/ingresses":     shop,
		"/api/v1/namespaces/shop/services":                         services,
		"/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices": endpoints,
	})
	const (
		head     = "NAMESPACE|INGRESS|URL|BACKEND|READY|CANARY|CERTIFICATE\n"
		a        = "shop|a|https://a.example.com/|web:80|2|20%, header beta to next:80 (1 ready)|Secret a, "
		b        = "shop|b|https://b.example.com/|web:80|2|-|ACME"
		c        = "shop|c|https://c.home.arpa/|gone:80|503, see below|-|ingress CA\n"
		d        = "blog|d|http://d.example.com/|301 to https://example.org|-|-|-\n"
		problems = "\nProblems:\n  shop/c: the Service gone does not exist, so its routes answer 503; " +
			"create it in the Ingress's namespace\n"
	)
	for _, tt := range []struct{ args, out, errOut string }{
		{admin + " -A", head + a + "EXPIRED 2001-01-02\n" + b + ", until 2999-01-02\n" + c + d + problems, ""},
		{admin + " -n blog", head + d, ""},
		{admin + " -n empty", "", "No URLs are served"},
		{viewer + " -n shop", head + a + "not readable\n" + b + "\n" + c + problems, "Warning: you may not read"},
	} {
		out, errOut, err := execute("", strings.Fields("ingress list "+tt.args)...)
		out = regexp.MustCompile("   +").ReplaceAllString(out, "|")
		if err != nil || out != tt.out || !strings.HasPrefix(errOut, tt.errOut) || (errOut == "") != (tt.errOut == "") {
			t.Errorf("%s: %v, %s\n%s\nwant\n%s", tt.args, err, errOut, out, tt.out)
		}
	}
	if _, _, err := execute("", "ingress", "list", viewer, "-A"); err == nil {
		t.Error("a forbidden list of all namespaces is no error")
	}
}

func TestIngressListSaysWhyNothingAnswers(t *testing.T) {
	const classes = "/apis/networking.k8s.io/v1/ingressclasses"
	for _, tt := range []struct {
		class, enabled string
		otherwise      int
		want           string
	}{
		{"nginx", "true", http.StatusNotFound, "Service wherry-ingress/ingressd has no address"},
		{"ngnix", "true", http.StatusNotFound, `shop/a: no traffic is routed: no IngressClass "ngnix"`},
		{"ngnix", "true", http.StatusForbidden, "shop/a: not listed, since you may not read the IngressClass"},
		{"nginx", "false", http.StatusNotFound, `remove ingress: "false"`},
		{"other", "true", http.StatusNotFound, "No URLs are served"},
	} {
		objects := map[string]string{
			"/apis/networking.k8s.io/v1/ingresses": "items: [{metadata: {namespace: shop, name: a}, spec: {ingressClassName: " + tt.class +
				", defaultBackend: {service: {name: web, port: {number: 80}}}}}]",
			classes:            "items: [{metadata: {name: other}, spec: {controller: x/y}}]",
			"/api/v1/services": "items: [{metadata: {namespace: shop, name: web}, spec: {ports: [{port: 80}]}}]",
			"/apis/discovery.k8s.io/v1/endpointslices":         "{}",
			"/api/v1/namespaces/wherry-ingress/secrets":        "{}",
			"/api/v1/namespaces/kube-system/configmaps/wherry": "data: {ingress: '" + tt.enabled + "'}",
		}
		if tt.otherwise == http.StatusForbidden {
			delete(objects, classes)
		}
		out, errOut, err := execute("", "ingress", "list", "-A", fixedAPI(t, tt.otherwise, objects))
		if err != nil || !strings.Contains(out+errOut, tt.want) || tt.class == "other" && out+errOut != tt.want+"\n" {
			t.Errorf("%+v: %v\n%s%s", tt, err, out, errOut)
		}
	}
}

func TestIngressCA(t *testing.T) {
	cert, key := pemPair(t, "ca", 2999)
	out, _, err := execute("", "ingress", "ca", fixedAPI(t, http.StatusNotFound, map[string]string{
		"/api/v1/namespaces/wherry-ingress/secrets/ingress-ca": "data: {tls.crt: " + cert + ", tls.key: " + key + "}"}))
	if err != nil || base64.StdEncoding.EncodeToString([]byte(out)) != cert {
		t.Errorf("%v\n%s", err, out)
	}
	for status, want := range map[int]string{http.StatusNotFound: "wherry.dev/certificates", http.StatusForbidden: "ask an administrator"} {
		if _, _, err := execute("", "ingress", "ca", fixedAPI(t, status, nil)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%d: %v", status, err)
		}
	}
}
