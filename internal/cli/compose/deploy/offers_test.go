package deploy

import "testing"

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
		if got := a["nginx.ingress.kubernetes.io/auth-url"] + a["traefik.ingress.kubernetes.io/router.middlewares"]; got != want {
			t.Errorf("%s, the Ingress has %q, want %q", when, got, want)
		}
	}
	expect("without a definition", "unsupported")
	up("login", login)
	expect("with a definition", "http://sso.login.svc.cluster.test.:9091/v")
	w.put("{apiVersion: v1, kind: Namespace, metadata: {name: login}}")
	expect("with a definition in a namespace that is no project's", "unsupported")
}
