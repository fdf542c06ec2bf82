package suites

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// composeBed returns a cluster of one member and two nodes, on whose node n1 `wherry` works too.
func composeBed(t *testing.T, name string) *harness.Cluster {
	d := harness.WithBusybox(t, harness.NewBed(t, name, 1, 2, ""))
	prepareCompose(d)
	return d
}

// prepareCompose gives n1 a kubeconfig, and the cluster limits that a busy machine can meet.
func prepareCompose(d *harness.Cluster) {
	kubeconfig, err := d.Bed.Kubeconfig()
	d.Check(err)
	d.On("n1", string(kubeconfig), "install", "-m", "600", "/dev/stdin", "/root/.kube/config")
	d.Sh(testbed.Client, fixture.Unscheduled+" --from-literal=node-monitor-grace-period=10m --from-literal=backup-max-pause=10m")
}

// checkClosed checks that a network command works in one service, and gets no answer in a service of another network.
func checkClosed(c *fixture.ComposeDir, member string, other *fixture.ComposeDir, outsider, command string) {
	c.Helper()
	c.Do("compose exec " + member + " " + command)
	other.Do("compose exec "+outsider+" sh -c 'busybox timeout 5 "+command+" || echo closed'", "closed")
}

// pushShopImages serves fixture.ShopImages.
func pushShopImages(d *harness.Cluster) {
	images, err := fixture.ShopImages()
	d.Check(err)
	for name, image := range images {
		d.Check(harness.Shared.Registry.Push(name, image))
	}
	stop, err := harness.ServeRegistry(d.Context(), d.Bed, harness.Shared.Registry)
	d.Check(err)
	d.Cleanup(stop)
}

var shopFiles = map[string]string{
	".env":    "REGISTRY=" + harness.RegistryHost + "\nPASSWORD=not-a-secret\nGREETING=hello\n",
	"app.env": "PGHOST=shop_db\nPGUSER=app\nPGDATABASE=postgres\nPGPASSWORD=${PASSWORD}\nPGCONNECT_TIMEOUT=5\n",
	"compose.yaml": `
services:
	shop_db:
		image: ${REGISTRY}/postgres:1
		restart: unless-stopped
		environment: {POSTGRES_PASSWORD: "${PASSWORD}"}
		volumes: [db_data:/pg]
		networks: [back]
	redis:
		image: ${REGISTRY}/redis:1
		container_name: cache
		restart: always
		healthcheck: {test: [CMD, redis-cli, ping], interval: 1s, timeout: 1m, retries: 300}
		networks: [back]
	migrate:
		image: ${REGISTRY}/app:1
		command: [sh, -c, 'exec /usr/lib/postgresql/*/bin/psql -v ON_ERROR_STOP=1 -f /schema.sql']
		env_file: app.env
		volumes: [./schema.sql:/schema.sql:ro]
		depends_on: {shop_db: {condition: service_healthy}}
		networks: [back]
	app:
		image: ${REGISTRY}/app:1
		init: true
		stop_grace_period: 1s
		env_file: app.env
		environment: [GREETING]
		volumes: [./site:/site:ro, ./uploads:/uploads]
		depends_on: {migrate: {condition: service_completed_successfully}, redis: {condition: service_healthy}}
		networks: [front, back]
		labels: ["traefik.enable=true", "traefik.http.routers.shop.rule=Host(` + "`shop.home.arpa`" + `)"]
	static:
		image: ${REGISTRY}/nginx:1
		restart: always
		ports: ["8081:80"]
		volumes: [./nginx.conf:/etc/nginx.conf:ro, ./site:/site:ro]
		networks: [front]
volumes: {db_data: {}}
networks: {front: {}, back: {internal: true}}`,
	"schema.sql":      "CREATE TABLE IF NOT EXISTS rows (word text); CREATE TABLE IF NOT EXISTS runs (); INSERT INTO runs DEFAULT VALUES;",
	"nginx.conf":      "daemon off; pid /tmp/pid; error_log /dev/stderr; events {} http { access_log off; server { listen 80; root /site; } }",
	"site/index.html": "the shop",
	"uploads/photo":   "photo",
	"site/cgi-bin/rows": "#!/bin/sh\n" + fixture.PostgresPath + `echo; word=$QUERY_STRING
		[ -z "$word" ] || { psql -qc "INSERT INTO rows VALUES ('$word')"; redis-cli -h cache append words "$word" >/dev/null; }
		echo "$GREETING rows=$(psql -Atc "SELECT string_agg(word, '') FROM rows") cache=$(redis-cli -h cache get words) $(cat /uploads/photo)"`,
}

// browse returns an error unless a page of shop.home.arpa, at a port of n1, has a text.
func browse(d *harness.Cluster, port, path, want string) error {
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return d.Bed.Dial(ctx, testbed.Client, network, "n1:"+port)
	}
	client := &http.Client{Timeout: harness.Attempt, Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	response, err := client.Get("http://shop.home.arpa" + path)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil && !strings.Contains(string(text), want) {
		err = fmt.Errorf("%s is %s %q, without %q", path, response.Status, text, want)
	}
	return err
}

// TestComposeApplication follows a web application on its node through all that may happen to it. The rows are there each time.
func TestComposeApplication(t *testing.T) {
	d := composeBed(t, "shop")
	pushShopImages(d)
	c := fixture.NewComposeDir(d, "n1", "shop", shopFiles)
	const (
		pods = "compose ps -aq"
		runs = `compose exec shop_db sh -c '/usr/lib/postgresql/*/bin/psql -h /tmp -U app postgres -Atc "SELECT count(*) FROM runs"'`
	)
	visit := func(want string) {
		t.Helper()
		harness.Eventually(t, func() error { return browse(d, "80", "/cgi-bin/rows", want) })
	}
	add := func(word, want string) {
		t.Helper()
		d.Check(browse(d, "80", "/cgi-bin/rows?"+word, want))
	}

	c.Do("compose up -d --size 512Mi --wait", "Pulled", `app: host path "/var/tmp/shop/uploads", writable`, "shop_db-1  Healthy",
		"migrate-1  Exited", "app-1  Started", "Not backed up until")
	visit("hello rows= cache= photo")
	add("a", "rows=a cache=a")
	harness.Eventually(t, func() error { return browse(d, "8081", "/", "the shop") })
	if list := c.Do("wherry ingress list -A"); strings.Contains(list, "Problems") {
		t.Errorf("the ingress reports problems:\n%s", list)
	}
	c.Do("wherry -n shop get pvc -o name", "db-data", "redis-data")

	t.Log("networks")
	c.Await("compose exec static wget -qO- app:8000/index.html", "the shop")
	c.Do("compose exec app redis-cli -h redis ping", "PONG")
	redis := c.Do("wherry -n shop get pod -l compose.wherry.dev/service=redis -o jsonpath={..podIP}")
	checkClosed(c, "app", c, "static", "redis-cli -h "+redis+" ping")
	static := c.Do("wherry -n shop get pod -l compose.wherry.dev/service=static -o jsonpath={..podIP}")
	checkClosed(c, "app", c, "redis", "wget -qO- "+static+"/")

	t.Log("up again, and a changed variable")
	before := c.Do(pods)
	c.Do("compose up -d; "+runs, "app-1  Running", "\n1")
	if after := c.Do(pods); after != before {
		t.Errorf("an unchanged up has replaced pods:\n%s\n\n%s", before, after)
	}
	before = c.Do(pods + " shop_db redis static")
	c.Do("sed -i s/hello/welcome/ .env; compose up -d", "app-1  Recreate")
	visit("welcome rows=a cache=a")
	if after := c.Do(pods + " shop_db redis static"); after != before {
		t.Errorf("a variable of app has replaced other pods:\n%s\n\n%s", before, after)
	}

	t.Log("reboot")
	for _, host := range []string{"n1", "c1"} {
		d.Check(d.Bed.PowerOff(t.Context(), host))
	}
	for _, host := range []string{"c1", "n1"} {
		d.Check(d.Bed.PowerOn(t.Context(), host))
		d.Start(host)
	}
	visit("welcome rows=a cache=a")
	d.AwaitSession("n1")
	c.Await("compose ps shop_db", "(healthy)")

	t.Log("stop, start, restart, down and up")
	c.Do("compose stop; compose ps -a app; compose start", "app-1  Stopped", "Exited", "app-1  Started")
	c.Do("compose restart shop_db", "shop_db-1  Stopped", "shop_db-1  Started")
	visit("rows=a cache=a")
	c.Do("compose down; wherry -n shop get pods,services,ingresses,secrets --field-selector metadata.name!=wherry-compose.files",
		"No resources found")
	c.Do("compose up -d")
	visit("rows=a cache=a")
	add("b", "rows=ab cache=ab")

	t.Log("the bind mount becomes a claim")
	d.Sh("n2", "mkdir /var/usb")
	d.Sh(testbed.Client, "wherry backup configure --passphrase-file - n2:/var/usb <<<secret")
	c.Do("compose up -d --no-backup ./uploads; wherry backup list", "uploads, to which namespace shop writes, is not backed up")
	c.Do("compose up -d --copy ./uploads --size 64Mi", "app-1  Stopped", "uploads  Copied", "app-1  Started")
	c.Do("rm -r uploads; compose up -d", "app-1  Running")
	visit("rows=ab cache=ab photo")

	t.Log("backup and restore")
	if list := d.Sh(testbed.Client, "wherry backup now; wherry backup list"); strings.Contains(list, "not backed up") {
		t.Errorf("a bind mount is left:\n%s", list)
	}
	add("c", "rows=abc")
	c.Do("compose restore pvc/db-data --to last-backup --yes")
	visit("rows=ab cache=abc photo")

	t.Log("down -v, and back from the trash")
	volumes := strings.Fields(c.Do("wherry -n shop get pvc db-data redis-data -o jsonpath={..volumeName}"))
	c.Do("compose down -v", "uploads  Kept", "db-data  Removed")
	d.AwaitTrash(volumes...)
	c.Do("wherry -n shop restore pvc/db-data --yes --to " + volumes[0] + "; compose up -d --size 64Mi")
	visit("rows=ab cache= photo")

	t.Log("the namespace is lost")
	c.Do("wherry backup now; wherry delete namespace shop; wherry restore --namespace shop --to last-backup --yes; compose up -d")
	visit("welcome rows=ab cache= photo")
}

const idleService = "stop_grace_period: 1s, image: BUSYBOX, command: [sleep, '9999']"

// TestComposeKilled kills `up` at each of its steps, away from the node, and repeats it.
func TestComposeKilled(t *testing.T) {
	d := composeBed(t, "killed")
	c := fixture.NewComposeDir(d, testbed.Client, "killed", map[string]string{
		"settings": strings.Repeat("too large for a Secret\n", 50000),
		"compose.yaml": `
services:
	db: {` + idleService + `, restart: always, volumes: [./files:/files, ./settings:/settings, data:/data],
		healthcheck: {test: [CMD, "true"], timeout: 1m, retries: 100}}
	migrate: {image: BUSYBOX, command: [sleep, "1"], depends_on: {db: {condition: service_healthy}}}
	web: {` + idleService + `, depends_on: {migrate: {condition: service_completed_successfully}}}
volumes: {data: {}}`,
	})
	sums := c.Do("mkdir files; head -c 60M /dev/urandom >files/big; echo last >files/z; cat files/* settings | md5sum")
	for i, moment := range []string{
		"wherry get namespace $COMPOSE_PROJECT_NAME",
		"wherry get pv -o yaml | grep Receiving",
		"grep Copied log",
		"grep 'db-1  Started' log",
		"grep 'migrate-1  Started' log",
	} {
		c.Do(fmt.Sprintf(`export COMPOSE_PROJECT_NAME=killed-%d; : >log
			wherry compose up -d --size 128Mi 2>log & up=$!
			until %s &>/dev/null || ! kill -0 $up; do sleep 0.01; done; kill -KILL $up || true; wait
			compose up -d --size 128Mi
			compose exec db sh -c 'cat /files/* /settings | busybox md5sum'
			compose ps --services; wherry -n killed-%[1]d get pvc -o name | xargs; compose down -t 1`, i, moment),
			sums, "db\nweb\n", "persistentvolumeclaim/data persistentvolumeclaim/files persistentvolumeclaim/settings\n")
	}
}

// TestComposeNeighbours has the projects that meet others: Docker's, a hostile project, and those of a shared network.
func TestComposeNeighbours(t *testing.T) {
	d := composeBed(t, "neighbours")
	const server = "stop_grace_period: 1s, image: BUSYBOX, restart: always, command: [busybox, httpd, -f, -p, "
	home := fixture.NewComposeDir(d, "n1", "home", map[string]string{"compose.yaml": `
services:
	db: {` + server + `'80', -h, /data], volumes: [data:/data]}
	vpn: {` + server + `'81', -h, /etc], networks: [default, proxy]}
	torrent: {` + server + `'82', -h, /etc], network_mode: 'service:vpn'}
volumes: {data: {}}
networks: {proxy: {external: true}}`})

	t.Log("Docker's volume")
	home.Do("install -D -o 70 /dev/stdin /var/lib/docker/volumes/home_data/_data/rows <<<docker")
	home.Do("! compose up -d --size 16Mi; ! wherry get namespace home", "--import=data", "not found")
	home.Do("compose up -d --size 16Mi --import; compose exec db stat -c 'owner %u' /data/rows", "owner 70")

	t.Log("network_mode: service")
	home.Await("compose exec torrent wget -qO- 127.0.0.1:81/passwd", "root:")
	home.Await("compose exec db wget -qO- vpn:82/passwd", "root:")
	home.Await("compose exec torrent wget -qO- db/rows", "docker")

	t.Log("a renamed volume")
	home.Do("sed -i 's/\\[data:/[moved:/; s/{data:/{moved:/' compose.yaml; ! compose up -d", "--import=moved")
	home.Do("compose up -d --size 16Mi --import; compose exec db cat /data/rows", "docker")

	t.Log("a hostile file")
	const objects = "wherry -n home get deployments,services,secrets,networkpolicies,pvc,configmaps -o " +
		"jsonpath='{range .items[*]}{.metadata.uid}/{.metadata.generation} {end}'"
	before := home.Do(objects)
	evil := fixture.NewComposeDir(d, "n1", "evil", map[string]string{"compose.yaml": `
services:
	db: {` + idleService + `, hostname: db.home, volumes: ['/:/host:ro', up:/a, out:/b], cap_add: [SYS_ADMIN],
		networks: [default, proxy]}
volumes: {up: {name: ../home/moved}, out: {name: ../../docker/volumes/home_data}}
networks: {proxy: {external: true}}`})
	evil.Do("! compose -p kube-system up -d; ! compose -p default down", "is reserved", "was not created for")
	evil.Do("compose up -d --size 16Mi", "capability SYS_ADMIN", `host path "/", read-only`, "Created", "db-1  Started")
	evil.Do("compose exec db find /a /b | xargs echo found; echo end", "found /a /b\nend")
	evil.Await("compose exec db wget -qO- vpn:81/passwd", "root:") // the shared network is named
	db := home.Do("wherry -n home get pod -l compose.wherry.dev/service=db -o jsonpath={..podIP}")
	checkClosed(home, "torrent", evil, "db", "wget -qO- "+db+"/rows")
	evil.Do("compose down -v")
	if after := home.Do(objects); after != before {
		t.Errorf("the hostile project has changed objects of another:\n%s\n%s", before, after)
	}

	t.Log("build, and the exit code of an attached up")
	image, err := testimage.Busybox()
	d.Check(err)
	archive := filepath.Join(t.TempDir(), "built.tar")
	d.Check(testimage.WriteFile(archive, testimage.WriteOCI, map[string]*testimage.Image{"localhost/ci/test:latest": image}))
	ci := fixture.NewComposeDir(d, testbed.Client, "ci", map[string]string{
		"bin/docker": "#!/bin/sh\ncase $1 in build) echo building ;; save) cat " + archive + " ;; *) exit 1 ;; esac",
		"compose.yaml": `
services:
	test: {build: ., restart: 'no', command: [sh, -c, 'echo tested; exit 5']}
	db: {image: BUSYBOX, command: [sh, -c, 'trap exit TERM; echo serving; sleep 9999 & wait']}`,
	})
	ci.Do(`PATH=$PWD/bin:$PATH; compose up --exit-code-from test || echo "code $?"`,
		"building", "| tested", "test-1 exited with code 5", "db-1  Stopped", "code 5")
	ci.Do(`wherry compose up db &>log & up=$!
		until grep -qs serving log || ! kill -0 $up; do sleep 0.1; done; kill -INT $up; wait $up || echo "code $?"; cat log`,
		"code 130", "db-1  | serving", "db-1  Stopped")

	t.Log("Pod Security")
	d.Sh(testbed.Client, `wherry -n kube-system patch configmap wherry -p '{"data": {"default-pod-security-level": "baseline"}}'`)
	refusal := evil.Do("! compose -p strict up -d --size 16Mi", "PodSecurity")
	evil.Do(regexp.MustCompile("run `(.*)`").FindStringSubmatch(refusal)[1]+"; compose -p strict up -d --size 16Mi", "db-1  Started")
}

// TestComposeSpeed compares `up -d` for five services, whose images are present, with `apply` and `wait` for the converted
// objects. It only prints the ratios, which mean something on a quiet machine.
func TestComposeSpeed(t *testing.T) {
	const rounds = 7
	d := composeBed(t, "speed")
	file := "services:\n"
	for i := range 5 {
		file += fmt.Sprintf("  s%d: {%s, restart: always, environment: {N: '%[1]d'}}\n", i, idleService)
	}
	c := fixture.NewComposeDir(d, testbed.Client, "speed", map[string]string{"compose.yaml": file})
	times := map[string][]time.Duration{}
	measure := func(name, command string) {
		text := c.Do("began=$(date +%s%N); { " + command + "; } >log 2>&1 || { cat log; false; }; echo $(($(date +%s%N) - began))")
		nanoseconds, err := strconv.ParseInt(text, 10, 64)
		d.Check(err)
		times[name] = append(times[name], time.Duration(nanoseconds))
	}
	for i := range rounds {
		c.Do(fmt.Sprintf("compose -p plain-%d convert --node n1 -o plain.yaml", i))
		measure("apply", fmt.Sprintf("wherry apply -f plain.yaml && "+
			"wherry -n plain-%d wait --timeout=5m --for=condition=Available deployment --all", i))
		c.Do(fmt.Sprintf("wherry delete namespace plain-%d", i))
		measure("up", fmt.Sprintf("compose -p up-%d up -d --node n1", i))
		measure("unchanged", fmt.Sprintf("compose -p up-%d up -d", i))
		c.Do(fmt.Sprintf("wherry delete namespace up-%d", i))
	}
	median := func(name string) float64 { return slices.Sorted(slices.Values(times[name]))[rounds/2].Seconds() }
	t.Logf("medians of %d rounds: apply and wait %.3f s; up -d %.3f s, ratio %.2f; unchanged up -d %.3f s, ratio %.2f", rounds,
		median("apply"), median("up"), median("up")/median("apply"), median("unchanged"), median("unchanged")/median("apply"))
}
