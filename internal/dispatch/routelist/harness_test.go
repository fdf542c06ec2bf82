package routelist_test

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/dispatch/routefeed"
	"github.com/wherry-project/wherry/internal/dispatch/routelist"
	"github.com/wherry-project/wherry/internal/report/routepages"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit"
)

// rights is a user's rights: RESOURCE may be listed in all namespaces, NAMESPACE/RESOURCE in one, and
// NAMESPACE/RESOURCE/NAME may be read. The resource may be *.
type rights []string

var admin = rights{"*"}

// viewer returns the rights of the role view in some namespaces.
func viewer(namespaces ...string) (r rights) {
	for _, namespace := range namespaces {
		for resource := range strings.FieldsSeq("ingresses services endpointslices gateways listenersets httproutes tcproutes") {
			r = append(r, path.Join(namespace, resource))
		}
	}
	return r
}

func (r rights) authorize(_ api.User, t api.Target, verb string) error {
	granting := []string{"*", t.Resource, t.Namespace + "/*", t.Namespace + "/" + t.Resource}
	if verb == "get" {
		granting = append(granting, path.Join(t.Namespace, t.Resource, t.Name))
	}
	if slices.ContainsFunc(granting, func(right string) bool { return slices.Contains(r, right) }) {
		return nil
	}
	return apierr.Forbidden(t.Resource, t.Name, errors.New("no such right"))
}

// cluster is a store with the Gateway API.
type cluster struct {
	*testing.T
	store *store.Local
}

func newCluster(t *testing.T) *cluster {
	var custom []*api.Kind
	for _, kind := range []string{"GatewayClass", "Gateway", "ListenerSet", "HTTPRoute", "TCPRoute", "ReferenceGrant"} {
		custom = append(custom, &api.Kind{
			Group:      "gateway.networking.k8s.io",
			Version:    "v1",
			Kind:       kind,
			Resource:   strings.Replace(strings.ToLower(kind)+"s", "classs", "classes", 1),
			Namespaced: kind != "GatewayClass",
			New:        func() api.Object { return &api.Dynamic{} },
		})
	}
	table, err := kinds.Table().With(custom...)
	if err != nil {
		t.Fatal(err)
	}
	c := &cluster{T: t, store: store.NewLocal(api.NewCodec(table, 16<<20))}
	c.put(gateways.Classes, "wherry", "spec: {controllerName: wherry.dev/gateway}")
	return c
}

// put stores the object NAMESPACE/NAME with the fields of a YAML map. Its UID is RESOURCE/NAMESPACE/NAME.
func (c *cluster) put(resource, name, format string, args ...any) {
	c.Helper()
	k, _ := c.store.Mem().Snapshot().Codec().Kinds().ByKey(resource)
	obj := k.New()
	text := fmt.Sprintf("{apiVersion: %s, kind: %s, %s}", path.Join(k.Group, k.Version), k.Kind, fmt.Sprintf(format, args...))
	if err := yaml.Unmarshal([]byte(text), obj); err != nil {
		c.Fatal(err)
	}
	namespace, base := path.Split(name)
	obj.SetNamespace(strings.TrimSuffix(namespace, "/"))
	obj.SetName(base)
	obj.SetUID(types.UID(resource + "/" + name))
	r, err := k.Record(obj)
	if err == nil {
		_, err = c.store.Commit(c.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}})
	}
	if err != nil {
		c.Fatal(err)
	}
}

// service stores a Service with ready endpoints, and with one that is not ready.
func (c *cluster) service(name string, ready int) {
	endpoints := "{addresses: [10.0.1.1], conditions: {ready: false}}"
	for i := range ready {
		endpoints += fmt.Sprintf(", {addresses: [10.0.0.%d]}", i+1)
	}
	c.put("services", name, "spec: {ports: [{port: 80, protocol: TCP}]}")
	c.put(view.Slices, name, "metadata: {labels: {kubernetes.io/service-name: %s}}, ports: [{port: 8080}], endpoints: [%s]",
		path.Base(name), endpoints)
}

func (c *cluster) ingress(name, host, service, annotations, tls string) {
	c.put(view.Ingresses, name, `metadata: {annotations: {%s}}, status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}, spec: {tls: [%s],
		rules: [{host: %s, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: %s, port: {number: 80}}}}]}}]}`,
		annotations, tls, host, service)
}

// pemPair returns a certificate and its key as they stand in a Secret.
func (c *cluster) pemPair(name string, year int) (cert, key string) {
	private := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	template := &x509.Certificate{DNSNames: []string{name}, NotAfter: time.Date(year, 1, 2, 0, 0, 0, 0, time.UTC)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		c.Fatal(err)
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		c.Fatal(err)
	}
	encode := func(kind string, der []byte) string {
		return base64.StdEncoding.EncodeToString(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	return encode("CERTIFICATE", der), encode("PRIVATE KEY", keyDER)
}

func (c *cluster) keyPair(name, host string, year int) {
	cert, key := c.pemPair(host, year)
	c.put("secrets", name, "data: {tls.crt: %s, tls.key: %s}", cert, key)
}

// as returns a client of a new member.
func (c *cluster) as(r rights) wherryv1.RoutesClient {
	server := &routelist.Server{
		Store:     c.store,
		Compiled:  routefeed.New(c.store, slog.New(slog.DiscardHandler)).Compiled,
		Identify:  func(context.Context) (api.User, error) { return api.User{Name: "ann"}, nil },
		Authorize: r.authorize,
	}
	return wherryv1.NewRoutesClient(testkit.GRPC(c.T, func(s *grpc.Server) { wherryv1.RegisterRoutesServer(s, server) }))
}

func (c *cluster) list(r rights, namespace string) *wherryv1.ListRoutesResponse {
	c.Helper()
	list, err := routepages.All(c.Context(), c.as(r), namespace)
	if err != nil {
		c.Fatal(err)
	}
	return list
}

// listCase is a call, with the lines of its answer and the texts that the answer must not contain anywhere.
type listCase struct {
	name      string
	rights    rights
	namespace string
	want      []string
	hidden    []string
}

func (c *cluster) check(cases []listCase) {
	c.Helper()
	for _, tt := range cases {
		list := c.list(tt.rights, tt.namespace)
		if diff := cmp.Diff(tt.want, lines(list)); diff != "" {
			c.Errorf("%s (-want +got):\n%s", tt.name, diff)
		}
		for _, text := range append(tt.hidden, "SECRET-VALUE", "PRIVATE KEY", "10.0.0.") {
			if strings.Contains(list.String(), text) {
				c.Errorf("%s: the answer contains %q: %s", tt.name, text, list)
			}
		}
	}
}

// lines returns a line for each entry and each warning.
func lines(list *wherryv1.ListRoutesResponse) (out []string) {
	for _, r := range list.Routes {
		out = append(out, strings.Join(strings.Fields(routeLine(r)), " "))
	}
	for _, g := range list.Gateways {
		out = append(out, fmt.Sprintf("gateway %s %v %v", nameOf(g.Source), g.Addresses, g.Ports))
	}
	for _, p := range list.Problems {
		out = append(out, fmt.Sprintf("problem %s %s %s", p.Object.Kind, nameOf(p.Object), p.Reason))
	}
	return append(out, list.Warnings...)
}

func routeLine(r *wherryv1.Route) string {
	line := fmt.Sprintf("%s %s %s %s %s:%d%s %s %s", r.Source.Kind, nameOf(r.Source), nameOf(r.Gateway), word(r.Protocol), r.Host, r.Port,
		r.Path, word(r.PathMatch), strings.Join(r.Headers, ","))
	for _, b := range r.Backends {
		line += " " + backendText(b)
	}
	if c := r.Canary; c != nil {
		line += fmt.Sprintf(" canary %s %s of %d %s", nameOf(c.Source), backendText(c.Backend), c.TotalWeight, c.Header)
	}
	if to := r.Redirect; to != nil {
		line += fmt.Sprintf(" %d %s%s", to.StatusCode, to.Uri, to.Scheme)
	}
	cert := r.GetCertificate()
	line += " " + word(cert.GetSource()) + " " + nameOf(cert.GetSecret())
	if cert.GetExpireTime() != nil {
		line += fmt.Sprint(" ", cert.ExpireTime.AsTime().Year())
	}
	if cert.GetPending() {
		line += " pending"
	}
	return line + " " + word(r.Fault)
}

// backendText returns SERVICE:PORT*WEIGHT=READY.
func backendText(b *wherryv1.RouteBackend) string {
	if b.Invalid {
		return "invalid"
	}
	text := fmt.Sprintf("%s:%d*%d", nameOf(b.Service), b.Port, b.Weight)
	if b.ReadyEndpointCount != nil {
		text += fmt.Sprint("=", *b.ReadyEndpointCount)
	}
	return text
}

func nameOf(s *wherryv1.Subject) string { return path.Join(s.GetNamespace(), s.GetName()) }

// word returns the last word of an enum's value, or "" for the zero value.
func word(value fmt.Stringer) string {
	words := strings.Split(value.String(), "_")
	return strings.TrimSuffix(words[len(words)-1], "UNSPECIFIED")
}
