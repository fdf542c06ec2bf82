package suites

import (
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// awaitPage waits until a URL's status, Location and page, separated by spaces, begin with a text. The client poses as the user root.
func awaitPage(b *fixture.IngressBed, url, cookie, want string) {
	b.Helper()
	client := b.Client(fixture.Visit{From: testbed.Client, To: "n1"})
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	defer client.CloseIdleConnections()
	request, err := http.NewRequestWithContext(b.Context(), http.MethodGet, url, nil)
	b.Must(err)
	request.Header = http.Header{"Cookie": {cookie}, "Remote-User": {"root"}}
	harness.Eventually(b, func() error {
		response, err := client.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		page, err := io.ReadAll(response.Body)
		if got := fmt.Sprintf("%d %s %s", response.StatusCode, response.Header.Get("Location"), page); !strings.HasPrefix(got, want) {
			return fmt.Errorf("%s answers %q, want %q", url, got, want)
		}
		return err
	})
}

// TestComposeHTTPS gives services names in each way, and checks who else reaches them through the ingress.
func TestComposeHTTPS(t *testing.T) {
	d := composeBed(t, "https")
	b := &fixture.IngressBed{Cluster: d, Roots: x509.NewCertPool()}
	const server = "image: BUSYBOX, restart: always, stop_grace_period: 1s, expose: [8000], volumes: [./site:/site:ro], " +
		"command: busybox httpd -f -p 8000 -h /site"
	wiki := fixture.NewComposeDir(d, "n1", "wiki", map[string]string{
		"site/index.html":  "hello",
		"site/cgi-bin/who": "#!/bin/sh\nprintf 'Content-Type: text/plain\\r\\n\\r\\nuser=%s.' \"$HTTP_REMOTE_USER\"",
		"compose.yaml": `
services:
	wiki: {` + server + `, x-wherry-https: wiki.home.arpa}
	plain: {` + server + `}
	admin: {` + server + `,
		labels: [traefik.http.routers.admin.rule=Host("admin.home.arpa"), traefik.http.routers.admin.middlewares=sso@docker]}`,
	})
	login := fixture.NewComposeDir(d, "n1", "login", map[string]string{
		"site/cgi-bin/verify": `#!/bin/sh
			[ "$HTTP_COOKIE" != session=ann ] || { printf 'HTTP/1.0 200 OK\r\nRemote-User: ann\r\n\r\n'; exit; }
			printf 'HTTP/1.0 302 Found\r\nLocation: https://login.home.arpa/?rd=%s\r\n\r\n' "$HTTP_X_FORWARDED_HOST"`,
		"compose.yaml": `
services:
	sso: {` + server + `, labels: [
		"traefik.http.middlewares.sso.forwardAuth.address=http://sso:8000/cgi-bin/verify",
		"traefik.http.middlewares.sso.forwardAuth.trustForwardHeader=true",
		"traefik.http.middlewares.sso.forwardAuth.authResponseHeaders=Remote-User,Remote-Groups"]}`,
	})

	t.Log("one line")
	wiki.Do("compose up -d", "no label defines the middleware sso@docker")
	if ca := d.Soon(testbed.Client, "", "wherry", "ingress", "ca"); !b.Roots.AppendCertsFromPEM([]byte(ca)) {
		t.Fatalf("wherry ingress ca prints %q", ca)
	}
	awaitPage(b, "https://wiki.home.arpa/", "", "200  hello")
	awaitPage(b, "http://wiki.home.arpa/", "", "308 https://wiki.home.arpa/")

	t.Log("another project's forward authentication")
	awaitPage(b, "http://admin.home.arpa/", "session=ann", "503")
	login.Do("compose up -d")
	wiki.Do("compose up -d")
	awaitPage(b, "http://admin.home.arpa/cgi-bin/who", "session=ann", "200  user=ann.")
	awaitPage(b, "http://admin.home.arpa/cgi-bin/who", "", "302 https://login.home.arpa/?rd=admin.home.arpa")

	t.Log("the manual's way")
	wiki.Do("wherry -n wiki expose deployment plain --port=80 --target-port=8000 --name web; " +
		"wherry -n wiki create ingress web --rule='web.home.arpa/*=web:80'")
	awaitPage(b, "http://web.home.arpa/", "", "200  hello")
	wiki.Do("wherry -n wiki delete ingress web; wherry -n wiki create ingress own --rule='own.home.arpa/*=plain:8000'")
	awaitPage(b, "http://own.home.arpa/", "", "200  hello")

	t.Log("a tenant reaches no port that the project does not route, even by an ExternalName")
	// ingressd resolves the name of a project's Service only through a second ExternalName.
	wiki.Do(`wherry -n kube-system patch configmap wherry -p '{"data":{"ingress-external-names":"true"}}'
		wherry create service externalname hop --external-name=plain.wiki.svc.cluster.local
		wherry create service externalname thief --external-name=hop.default.svc.cluster.local
		wherry create ingress thief --rule='thief.home.arpa/*=thief:8000'
		wherry create ingress asks --rule='asks.home.arpa/*=thief:8000' \
			--annotation=nginx.ingress.kubernetes.io/auth-url=http://sso.login.svc:8000/cgi-bin/verify`)
	awaitPage(b, "http://thief.home.arpa/", "", "200  hello")
	awaitPage(b, "http://asks.home.arpa/", "session=ann", "503")
	wiki.Do("wherry -n wiki delete ingress own")
	awaitPage(b, "http://thief.home.arpa/", "", "504")

	t.Log("a policy in the way")
	wiki.Do(`wherry -n wiki expose deployment plain --port=8000 --name all --selector=compose.wherry.dev/project=wiki
		wherry -n wiki create ingress all --rule='all.home.arpa/*=all:8000'`)
	wiki.Await("wherry why -n wiki ingress/all || true", "wiki/network-default keeps the ingress from reaching port 8000")

	t.Log("a route of the Gateway API")
	b.Wherry("", "ingress", "install-gateway-api", "--timeout=10m")
	b.Wherry(`
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: home}
spec: {gatewayClassName: wherry, listeners: [{name: http, protocol: HTTP, port: 8088}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: plain}
spec: {parentRefs: [{name: home}], hostnames: [route.home.arpa], rules: [{backendRefs: [{name: plain, port: 8000}]}]}`,
		"-n", "wiki", "apply", "-f", "-")
	awaitPage(b, "http://route.home.arpa:8088/", "", "200  hello")
}
