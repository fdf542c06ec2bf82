package suites

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// TestComposeNginx puts nginx before two services, in both usual ways: it resolves a name for each request at 127.0.0.11,
// as in Nginx Proxy Manager and SWAG, or once at its start.
func TestComposeNginx(t *testing.T) {
	d := composeBed(t, "nginx")
	pushShopImages(d)
	const site = `image: BUSYBOX, restart: unless-stopped, stop_grace_period: 1s,
		command: [sh, -c, 'echo $$TEXT >/tmp/index.html; exec busybox httpd -f -h /tmp']`
	c := fixture.NewComposeDir(d, "n1", "proxy", map[string]string{
		"nginx.conf": `daemon off; pid /tmp/pid; error_log /dev/stderr; events {}
			http { access_log off; resolver 127.0.0.11 valid=1s; server {
				location = /once { proxy_pass http://wiki/; }
				location ~ ^/to/(?<service>.+) { proxy_pass http://$service/; }
			} }`,
		"compose.yaml": `
services:
	proxy:
		image: ` + harness.RegistryHost + `/nginx:1
		restart: "no"
		ports: ["8081:80"]
		volumes: [./nginx.conf:/etc/nginx.conf:ro]
		depends_on: [wiki]
	wiki: {` + site + `, environment: ["TEXT=wiki ${VERSION:-1}"]}
	photo_app: {` + site + `, environment: [TEXT=photos]}`,
	})
	visit := func(path, want string) {
		t.Helper()
		harness.Eventually(t, func() error { return browse(d, "8081", path, want) })
	}
	for _, step := range []struct{ script, wiki string }{
		{"compose up -d", "wiki 1"},
		{"compose restart wiki photo_app", "wiki 1"},
		{"compose stop wiki photo_app; compose start photo_app; compose start wiki", "wiki 1"},
		{"VERSION=2 compose up -d wiki", "wiki 2"},
	} {
		t.Log(step.script)
		c.Do(step.script)
		visit("/once", step.wiki)
		visit("/to/wiki", step.wiki)
		visit("/to/photo_app", "photos")
	}
}

// TestComposeTailscale runs Tailscale from a file like that of its manual, until it asks its server for a login.
func TestComposeTailscale(t *testing.T) {
	spec := harness.Must(testimage.BusyboxSpec())(t)
	spec.Cmd, spec.Plain = []string{"containerboot"}, true
	for _, name := range []string{"containerboot", "tailscale", "tailscaled"} {
		program := harness.Must(os.ReadFile(filepath.Join(input(t, "WHERRY_TOOLS", "compose"), name)))(t)
		spec.Layers = append(spec.Layers, testimage.Layer{{Name: "bin/" + name, Mode: 0o755, Body: program}})
	}
	d := composeBed(t, "tailscale")
	var archive strings.Builder
	d.Check(testimage.WriteOCI(&archive, map[string]*testimage.Image{"example.test/tailscale:1": harness.Must(testimage.Build(spec))(t)}))
	d.Image(archive.String(), "import", "-")
	c := fixture.NewComposeDir(d, "n1", "tailscale", map[string]string{"compose.yaml": `
services:
	tailscale:
		image: example.test/tailscale:1
		hostname: tailscale-web
		environment:
			- TS_STATE_DIR=/var/lib/tailscale
			- TS_USERSPACE=false
			- TS_DEBUG_FIREWALL_MODE=nftables
			- TS_EXTRA_ARGS=--login-server=http://headscale
			- TS_NO_LOGS_NO_SUPPORT=true
		volumes: [./state:/var/lib/tailscale]
		devices: [/dev/net/tun:/dev/net/tun]
		cap_add: [net_admin]
		restart: unless-stopped
	web: {` + idleService + `, network_mode: "service:tailscale", depends_on: [tailscale]}
	headscale: {image: BUSYBOX, stop_grace_period: 1s, command: busybox httpd -f -vv}`})
	c.Do("compose up -d")
	c.Await("compose logs headscale", "url:/key") // the first request of a login
	c.Await("compose exec tailscale tailscale --socket /tmp/tailscaled.sock status --json", `"NeedsLogin"`)
	c.Do("compose exec web ip link; ls state", "tailscale0", "tailscaled.state")
}
