package deploy

import (
	"strings"
	"testing"
)

func TestMiddlewareOfAnotherProject(t *testing.T) {
	const (
		login = `services: {sso: {image: app, labels: ["traefik.http.middlewares.sso.forwardauth.address=http://sso:9091/v"]}}`
		shop  = `services: {web: {image: app, expose: [80],
			labels: [traefik.http.routers.web.rule=Host("a"), traefik.http.routers.web.middlewares=sso@docker]}}`
	)
	w := newFixture(t)
	up := func(name, file string) {
		w.Name, w.Namespace = name, name
		w.up(file, UpOptions{})
	}
	expect := func(when, want string) {
		t.Helper()
		up("shop", shop)
		a := w.objects["ingresses/shop/web"].GetAnnotations()
		if got := a["nginx.ingress.kubernetes.io/auth-url"]; got != want || (a["wherry.dev/blocked"] != "") != (want == "") {
			t.Errorf("%s, the Ingress has %q, want the login server %q", when, a, want)
		}
	}
	expect("without a definition", "")
	up("login", login)
	w.Name, w.Namespace = "shop", "shop"
	w.decline()
	w.refused(w.tryUp(shop, UpOptions{}), "")
	for _, text := range []string{`middleware "sso" of project "login"`, `authentication server "http://sso.login.`} {
		if !strings.Contains(w.output.String(), text) {
			t.Errorf("the question lacks %s:\n%s", text, &w.output)
		}
	}
	w.Ask = nil
	expect("with a definition", "http://sso.login.svc.cluster.test.:9091/v")
	w.objects["secrets/login/wherry-compose.middlewares"].Object["data"] = map[string]any{}
	expect("with a damaged definition", "")
	up("login", login)
	w.put("{apiVersion: v1, kind: Namespace, metadata: {name: login}}")
	expect("with a definition in a namespace that is no project's", "")
}
