package translate

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/cli/compose/traefik"
)

const nginx = "nginx.ingress.kubernetes.io/"

func objectsOf[T Object](r *Result) (out []T) {
	for _, o := range r.Objects() {
		if typed, ok := o.(T); ok {
			out = append(out, typed)
		}
	}
	return out
}

func TestHTTPSKey(t *testing.T) {
	for _, c := range []struct{ name, keys, want, refusal string }{
		{name: "the only port", keys: "A.lan, ports: ['8080:3000'], expose: [3000]", want: "[a.lan]:3000"},
		{name: "port 80 among several", keys: "a.lan, expose: [22, 80, 443]", want: "[a.lan]:80"},
		{name: "a list", keys: "['a.lan:1', 'b.lan:443', 'c.lan:2/https']", want: "[a.lan]:1[b.lan]:443HTTPS[c.lan]:2HTTPS"},
		{name: "several ports", keys: "a.lan, expose: [22, 3000]", refusal: "22 3000; name the container's port"},
		{name: "no port", keys: "a.lan", refusal: "a.lan:PORT"},
		{name: "a URL", keys: "'https://a.lan'", refusal: "without https://"},
		{name: "an unset variable", keys: "':80'", refusal: "is not NAME"},
		{name: "no text", keys: "true", refusal: "is not NAME"},
		{name: "a router's name", keys: `'a.lan:1', labels: [traefik.http.routers.a.rule=Host("a.lan")]`, refusal: "already"},
	} {
		r := Project(load(t, "services: {a: {image: i, x-wherry-https: "+c.keys+"}}"), withImage())
		if got := fmt.Sprint(r.Refusals); !strings.Contains(got, c.refusal) || (c.refusal == "") != (len(r.Refusals) == 0) {
			t.Errorf("%s: got the refusals %s, want %q", c.name, got, c.refusal)
		}
		if c.refusal != "" {
			continue
		}
		got := strings.Join(create(t, r), "")
		for _, in := range objectsOf[*networkingv1.Ingress](r) {
			port := in.Spec.Rules[0].HTTP.Paths[0].Backend.Service.Port.Number
			got += fmt.Sprintf("%s:%d%s", in.Spec.TLS[0].Hosts, port, in.Annotations[nginx+"backend-protocol"])
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestForwardAuthBetweenProjects(t *testing.T) {
	offerOf := func(namespace string) traefik.Offer {
		opts := withImage()
		opts.Namespace = namespace
		r := Project(load(t, `
services:
  db: {image: i}
  outpost: {image: i, networks: [proxy]}
  server: {image: i, container_name: Login, labels: ["traefik.http.middlewares.sso.forwardAuth.address=http://login:9091/v",
    "traefik.http.middlewares.password.basicauth.users=u:hash"]}
networks: {proxy: {external: true}}`), opts)
		for _, s := range objectsOf[*corev1.Service](r) {
			want := map[string]string{"outpost": projects.SharedLabelPrefix + "proxy", "server": "9091"}[s.Name]
			if got := s.Annotations[projects.AuthPortsAnnotation]; got != want {
				t.Errorf("the Service %s offers the ports %q, want %q", s.Name, got, want)
			}
		}
		var offer traefik.Offer
		if err := json.Unmarshal([]byte(objectsOf[*corev1.Secret](r)[0].StringData[OfferKey]), &offer); err != nil {
			t.Fatal(err)
		}
		return offer
	}
	both := []traefik.Offer{offerOf("x"), offerOf("y")}
	for _, c := range []struct {
		name, middleware, ownServer string
		offers                      []traefik.Offer
		want                        string // empty for 503
	}{
		{"another project's middleware", "sso", "", both[:1], "http://server.x.svc.cluster.local.:9091/v"},
		{"two projects' middlewares", "sso", "", both, ""},
		{"the project's own comes first", "sso", "login", both, "http://login.p.svc.cluster.local.:1/"},
		{"a server in a shared network", "sso", "outpost", both[:1], "http://outpost.x.svc.cluster.local.:1/"},
		{"two servers of one name", "sso", "outpost", both, ""},
		{"a server in a private network", "sso", "db", both[:1], ""},
		{"another project's passwords", "password", "", both[:1], ""},
	} {
		labels := `traefik.http.routers.a.rule=Host("a"), traefik.http.routers.a.middlewares=` + c.middleware
		if c.ownServer != "" {
			labels += ", 'traefik.http.middlewares.sso.forwardauth.address=http://" + c.ownServer + ":1/'"
		}
		opts := withImage()
		opts.Offers = c.offers
		r := Project(load(t, "services: {login: {image: i, expose: [80], labels: ["+labels+"]}}"), opts)
		got := objectsOf[*networkingv1.Ingress](r)[0].Annotations[nginx+"auth-url"]
		warnings := create(t, r)
		if closed := strings.Contains(fmt.Sprint(warnings), "answer 503"); got != c.want || closed != (c.want == "") {
			t.Errorf("%s: got %q and the API's warnings %q, want %q", c.name, got, warnings, c.want)
		}
	}
}
