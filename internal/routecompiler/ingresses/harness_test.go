package ingresses

import (
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/settings"
)

// cluster is a set of objects. Each new object is younger than the last, and has a higher resourceVersion.
type cluster struct {
	testing.TB
	compiler  Compiler
	revision  int
	ingresses []*networkingv1.Ingress
	classes   []*networkingv1.IngressClass
	policies  map[string][]*networkingv1.NetworkPolicy
	custom    map[string][]*api.Dynamic
	podPorts  int // the number that were assigned
	objects   map[api.Key]api.Object
	slices    map[[2]string][]*discoveryv1.EndpointSlice
}

// newCluster returns a cluster with the Services web, api and next in the namespaces a and b.
func newCluster(t testing.TB) *cluster {
	c := &cluster{TB: t, objects: map[api.Key]api.Object{}, slices: map[[2]string][]*discoveryv1.EndpointSlice{}}
	for _, name := range strings.Fields("a/web a/api a/next b/web b/api b/next") {
		c.service(name, "{ports: [{name: http, port: 80}]}", "{ports: [{name: http, port: 8080}], endpoints: [{addresses: [10.0.0.1]}]}")
	}
	return c
}

func (c *cluster) Ingresses() []*networkingv1.Ingress    { return c.ingresses }
func (c *cluster) Custom(resource string) []*api.Dynamic { return c.custom[resource] }
func (c *cluster) Classes() []*networkingv1.IngressClass { return c.classes }
func (c *cluster) Lookup(key api.Key) api.Object         { return c.objects[key] }

func (c *cluster) Policies(namespace string) []*networkingv1.NetworkPolicy {
	return c.policies[namespace]
}

func (c *cluster) Slices(namespace, service string) []*discoveryv1.EndpointSlice {
	return c.slices[[2]string{namespace, service}]
}

func fromYAML[T any](t testing.TB, text string) (out T) {
	t.Helper()
	if err := yaml.UnmarshalStrict([]byte(text), &out); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return out
}

// meta takes NAMESPACE/NAME.
func (c *cluster) meta(name string) metav1.ObjectMeta {
	c.revision++
	m := metav1.ObjectMeta{UID: types.UID(name), ResourceVersion: strconv.Itoa(c.revision),
		CreationTimestamp: metav1.NewTime(time.Unix(int64(c.revision), 0))}
	m.Namespace, m.Name, _ = strings.Cut(name, "/")
	return m
}

func (c *cluster) put(resource string, obj api.Object) {
	c.objects[api.Key{Resource: resource, Namespace: obj.GetNamespace(), Name: obj.GetName()}] = obj
}

func (c *cluster) service(name, spec string, list ...string) *corev1.Service {
	svc := &corev1.Service{ObjectMeta: c.meta(name), Spec: fromYAML[corev1.ServiceSpec](c, spec)}
	c.put("services", svc)
	key := [2]string{svc.Namespace, svc.Name}
	c.slices[key] = nil
	for _, text := range list {
		s := fromYAML[*discoveryv1.EndpointSlice](c, text)
		s.AddressType = cmp.Or(s.AddressType, discoveryv1.AddressTypeIPv4)
		c.slices[key] = append(c.slices[key], s)
	}
	return svc
}

func (c *cluster) secret(name string, pairs ...string) *corev1.Secret {
	s := &corev1.Secret{ObjectMeta: c.meta(name), Data: map[string][]byte{}}
	for p := range slices.Chunk(pairs, 2) {
		s.Data[p[0]] = []byte(p[1])
	}
	c.put("secrets", s)
	return s
}

// certificate creates a TLS Secret with a key of its own.
func (c *cluster) certificate(name string, hosts ...string) *corev1.Secret {
	key := ed25519.NewKeyFromSeed(fmt.Appendf(nil, "%32d", c.revision))
	template := &x509.Certificate{DNSNames: hosts}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		c.Fatal(err)
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		c.Fatal(err)
	}
	return c.secret(name, "tls.crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})),
		"tls.key", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})))
}

func (c *cluster) settings(data string) {
	c.objects[settings.Key] = &corev1.ConfigMap{Data: fromYAML[map[string]string](c, data)}
}

// ingress creates or replaces an Ingress. Its parts are:
//
//	HOST/PATH SERVICE [Exact|ImplementationSpecific]   a rule
//	default SERVICE                                    the default backend
//	tls SECRET HOST...                                 "-" means no Secret
//	KEY: VALUE                                         an annotation; the default prefix is nginx'
func (c *cluster) ingress(name string, parts ...string) *networkingv1.Ingress {
	ing := &networkingv1.Ingress{ObjectMeta: c.meta(name)}
	ing.Annotations = map[string]string{}
	backend := func(service string) networkingv1.IngressBackend {
		return networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{Name: service,
			Port: networkingv1.ServiceBackendPort{Number: 80}}}
	}
	for _, part := range parts {
		f := strings.Fields(part)
		switch key, value, annotation := strings.Cut(part, ": "); {
		case annotation && strings.Contains(key, "/"):
			ing.Annotations[key] = value
		case annotation:
			ing.Annotations[nginx+key] = value
		case f[0] == "default":
			ing.Spec.DefaultBackend = new(backend(f[1]))
		case f[0] == "tls":
			ing.Spec.TLS = append(ing.Spec.TLS, networkingv1.IngressTLS{SecretName: strings.Trim(f[1], "-"), Hosts: f[2:]})
		default:
			slash := strings.IndexByte(f[0], '/')
			r := networkingv1.IngressRule{Host: f[0][:slash]}
			r.HTTP = &networkingv1.HTTPIngressRuleValue{Paths: []networkingv1.HTTPIngressPath{
				{Path: f[0][slash:], PathType: new(networkingv1.PathType(append(f, "Prefix")[2])), Backend: backend(f[1])}}}
			ing.Spec.Rules = append(ing.Spec.Rules, r)
		}
	}
	if old := c.remove(name); old != nil {
		ing.CreationTimestamp = old.CreationTimestamp
	}
	c.ingresses = append(c.ingresses, ing)
	return ing
}

func (c *cluster) remove(name string) *networkingv1.Ingress {
	i := slices.IndexFunc(c.ingresses, func(ing *networkingv1.Ingress) bool { return string(ing.UID) == name })
	if i < 0 {
		return nil
	}
	old := c.ingresses[i]
	c.ingresses = slices.Delete(c.ingresses, i, i+1)
	return old
}

// compile also checks that neither the memos nor the order of the Ingresses affect the result, and stores the record.
func (c *cluster) compile() Result {
	c.Helper()
	r := c.compiler.Compile(c)
	slices.Reverse(c.ingresses)
	for _, list := range c.custom {
		slices.Reverse(list)
	}
	if fresh := new(Compiler).Compile(c); !sameResult(r, fresh) || !sameResult(r, c.compiler.Compile(c)) {
		c.Errorf("the results differ:\n%s\n%s", summary(r.Config), summary(fresh.Config))
	}
	c.objects[OwnersKey] = r.Owners
	return r
}

func sameResult(a, b Result) bool {
	sameStatuses := reflect.DeepEqual(a.Statuses(), b.Statuses())
	a.Statuses, b.Statuses = nil, nil
	return sameStatuses && reflect.DeepEqual(a, b)
}

// warnings returns what the writer of an Ingress is told. enabled is the setting ingress.
func (c *cluster) warnings(ing *networkingv1.Ingress, enabled bool) []string {
	c.Helper()
	if !enabled || !Ours(ing, c.classes) {
		return Warnings(ing, c.classes, enabled)
	}
	n := Neighbours{Classes: c.classes, Ingresses: func(namespace string) ([]*networkingv1.Ingress, error) {
		elsewhere := func(other *networkingv1.Ingress) bool { return other.Namespace != namespace }
		return slices.DeleteFunc(slices.Clone(c.ingresses), elsewhere), nil
	}}
	if record, ok := c.objects[OwnersKey].(*corev1.ConfigMap); ok {
		n.Owners = record.Data
	}
	advice, err := Advice(ing, n)
	if err != nil {
		c.Fatal(err)
	}
	return advice
}

// expectWarning checks that the writer of an Ingress gets one warning with a text or, if the text is empty, no warning.
func (c *cluster) expectWarning(ing *networkingv1.Ingress, text string) {
	c.Helper()
	if got := c.warnings(ing, true); len(got) != min(len(text), 1) || !strings.Contains(strings.Join(got, ""), text) {
		c.Errorf("%s: warnings %q, want %q", ing.UID, got, text)
	}
}

// expect compares the summary of the result. Each problem is "NAMESPACE/NAME: " and a part of the message.
func (c *cluster) expect(want string, problems ...string) Result {
	c.Helper()
	r := c.compile()
	if got := summary(r.Config); got != strings.TrimSpace(strings.ReplaceAll(want, "\t", "")) {
		c.Errorf("got\n%s\nwant\n%s", got, want)
	}
	c.expectProblems(r, problems...)
	return r
}

func (c *cluster) expectProblems(r Result, problems ...string) {
	c.Helper()
	var got []string
	ok := len(r.Problems) == len(problems)
	for i, p := range r.Problems {
		got = append(got, string(p.Object.GetUID())+": "+p.Message)
		if want := strings.Contains(p.Message, "answer 503"); p.Outage != want {
			c.Errorf("problem %q: Outage = %v, want %v", p.Message, p.Outage, want)
		}
		if ok {
			name, part, _ := strings.Cut(problems[i], ": ")
			ok = name == string(p.Object.GetUID()) && strings.Contains(p.Message, part)
		}
	}
	if !ok {
		c.Errorf("problems\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(problems, "\n"))
	}
}

// summary has a line for each host, with its namespaces, certificate and routes.
func summary(cfg routing.Config) string {
	var lines []string
	for _, name := range slices.Sorted(maps.Keys(cfg.Hosts)) {
		h := cfg.Hosts[name]
		words := []string{fmt.Sprint(name, h.Namespaces)}
		if h.KeyPair != "" {
			words = append(words, "secret="+h.KeyPair)
		}
		if h.Managed != "" {
			words = append(words, "managed="+h.Managed)
		}
		for _, r := range append(slices.Clip(h.Routes), h.Default) {
			if r == nil {
				continue
			}
			word := map[routing.Match]string{routing.Exact: "=", routing.Regexp: "~", "": "default"}[r.Match] + r.Path + ">"
			if r.Unavailable != "" {
				word += "503"
			} else {
				word += strings.TrimSuffix(r.Backend, ":80")
			}
			if r.Canary != nil {
				word += "+" + strings.TrimSuffix(r.Canary.Backend, ":80")
			}
			if r.RedirectToHTTPS {
				word += ",https"
			}
			words = append(words, word)
		}
		lines = append(lines, strings.Join(words, " "))
	}
	return strings.Join(lines, "\n")
}
