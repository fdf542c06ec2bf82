package translate

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/cli/compose/keys"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
)

// load loads the project p from a new directory. files has pairs of a name and a text.
func load(t *testing.T, compose string, files ...string) *project.Project {
	t.Helper()
	dir := t.TempDir()
	for pair := range slices.Chunk(append(files, "compose.yaml", compose), 2) {
		path := filepath.Join(dir, pair[0])
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(pair[1]), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return loadDir(t, dir)
}

func loadDir(t *testing.T, dir string) *project.Project {
	t.Helper()
	p, err := project.Load(t.Context(), project.Options{Files: []string{filepath.Join(dir, "compose.yaml")}, Name: "p"})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func template(w Workload) *corev1.PodTemplateSpec {
	if d, ok := w.Object.(*appsv1.Deployment); ok {
		return &d.Spec.Template
	}
	return &w.Object.(*batchv1.Job).Spec.Template
}

func keysOf(findings []keys.Finding) string {
	var out []string
	for _, f := range findings {
		out = append(out, f.Service+"."+f.Key)
	}
	return strings.Join(out, " ")
}

func withImage() Options {
	return Options{Architecture: "amd64", Images: map[string]Image{"i": {Cmd: []string{"cmd"}, Groups: map[string]int64{"video": 44}}}}
}

func TestFindings(t *testing.T) {
	for _, c := range []struct{ a, b, refusals, warnings string }{
		{"security_opt: [seccomp=/profile.json]", "security_opt: ['label:user:x']", "a.security_opt", "b.security_opt"},
		{"privileged: true, security_opt: [no-new-privileges]", "user: nobody", "b.user", "a.security_opt"},
		{"group_add: [video]", "user: '1:audio'", "b.user", ""},
		{"volumes: ['/run/docker.sock:/s:ro']", "volumes_from: [a]", "a.volumes b.volumes", ""},
		{"volumes: [{type: tmpfs, target: /}]", "volumes_from: ['container:x']", "a.volumes b.volumes_from", ""},
		{"volumes: [{type: volume, target: /a, volume: {subpath: a/../..}}]", "tmpfs: ['/t:bind']", "a.volumes", "b.tmpfs"},
		{"volumes: [{type: bind, source: ./x, target: /x, bind: {create_host_path: false}}]", "", "a.volumes", ""},
		{"ports: ['80:80']", "ports: ['127.0.0.1:80:81']", "b.ports", ""},
		{"ports: ['80:80'], scale: 2", "ports: ['80'], scale: 2", "a.ports", "b.ports"},
		{"ports: ['1-5000:1-5000']", "ports: ['80:80'], network_mode: none", "a.ports", "b.network_mode b.ports"},
		{"network_mode: 'container:elsewhere'", "pid: 'service:a'", "a.network_mode b.pid", ""},
		{"container_name: aa, network_mode: 'container:bb'", "container_name: bb, network_mode: 'container:aa'",
			"a.network_mode b.network_mode", ""},
		{"pid: host", "network_mode: 'service:a', ports: ['80:80'], init: true", "b.pid b.ports", ""},
		{"", "network_mode: 'service:a', init: true", "", "b.init"},
		{"sysctls: {vm.max_map_count: 1}", "network_mode: host, sysctls: {net.ipv4.ip_forward: 1}", "a.sysctls b.sysctls", ""},
		{"gpus: [{driver: amd}]", "devices: ['/dev/../etc/shadow:/dev/x']", "a.gpus b.{devices,ulimits,stop_signal}", ""},
		{"annotations: {wherry.dev/container-options: '{}'}", "labels: {wherry.dev/auto-rollback: x}", "a.annotations", "b.labels"},
		{"annotations: {pre.hook.backup.wherry.dev/command: dump}", "platform: linux/arm64/v8", "b.platform", ""},
		{"restart: sometimes", "userns_mode: keep-id", "a.restart b.userns_mode", ""},
		{"post_start: [{command: x, user: root}]", "user: '1', pre_stop: [{command: x, user: root}]", "b.pre_stop.user", ""},
		{"pre_start: [{command: x, pid: host}]", "dns: [192.0.2.1]", "a.pre_start.pid", ""},
		{"networks: {default: {ipv4_address: 10.0.0.2}}", "command: 10.0.0.20", "", "a.networks.default.ipv4_address"},
		{"networks: {default: {ipv4_address: 10.0.0.2}}", "environment: [A=10.0.0.2:53]",
			"a.networks.default.ipv4_address", "a.networks.default.ipv4_address"},
		{"env_file: [/dev/null, {path: /missing, required: false}]", "depends_on: {a: {condition: service_healthy}}",
			"", "a.env_file b.depends_on"},
		{"cap_add: [NET_ADMIN], devices: [/dev/net/tun]", "cap_add: [NET_ADMIN]", "", "a.dns a.networks"},
		{"cap_add: [NET_ADMIN], devices: [/dev/net/tun], dns: [192.0.2.1]", "network_mode: 'service:a'", "", ""},
		{"cap_add: [NET_ADMIN], devices: [/dev/net/tun], network_mode: host", "devices: [/dev/net/tun]", "", ""},
		{"secrets: [outside]", "", "a.secrets", "a.secrets"},
		{"secrets: [missing]", "secrets: [unset]", "a.secrets b.secrets", ""},
		{"volumes: ['cifs:/a']", "extra_hosts: ['h:host-gateway']", ".volumes.cifs.driver_opts", ""},
	} {
		r := Project(load(t, fmt.Sprintf(`
services: {a: {image: i, %s}, b: {image: i, %s}}
secrets: {missing: {file: ./missing}, unset: {environment: UNSET}, outside: {file: ../outside}}
volumes: {cifs: {driver_opts: {type: cifs}}, unused: {driver: other}}`, c.a, c.b)), withImage())
		if keysOf(r.Refusals) != c.refusals || keysOf(r.Warnings) != c.warnings {
			t.Errorf("{%s} and {%s}: got the refusals %q and the warnings %q, want %q and %q",
				c.a, c.b, r.Refusals, r.Warnings, c.refusals, c.warnings)
		}
	}
}

func TestSettings(t *testing.T) {
	for _, c := range []struct{ keys, want string }{
		{"", `"backoffLimit":2147483647`},
		{"", `"compose.wherry.dev/replace-deleted-pods":"true"`},
		{"restart: 'on-failure:2'", `"backoffLimit":2147483647`},
		{"restart: 'no'", `"restartPolicy":"Never"`},
		{"deploy: {restart_policy: {condition: any}}", `"kind":"Deployment"`},
		{"scale: 0", `"parallelism":0`},
		{"entrypoint: []", `"command":["cmd"],"resources"`},
		{"entrypoint: [''], command: x y", `"command":["x","y"],"resources"`},
		{"command: ['$$a $$$$( $$(b)']", `"args":["$a $$$$( $$(b)"]`},
		{"cpu_quota: 25000", `"limits":{"cpu":"250m"},"requests":{"cpu":"0"}`},
		{"mem_limit: 1m, mem_reservation: 2m", `"requests":{"memory":"1Mi"}`},
		{"user: '5:video'", `"runAsUser":5,"runAsGroup":44`},
		{"security_opt: ['apparmor=mine']", `"appArmorProfile":{"type":"Localhost","localhostProfile":"mine"}`},
		{"volumes: ['/a:/a:rshared'], privileged: true", `"mountPropagation":"Bidirectional"`},
		{"ports: ['0.0.0.0:1:2', '[::]:1:2']", `"ports":[{"hostPort":1,"containerPort":2,"protocol":"TCP"}]`},
		{"dns: [192.0.2.1]", `"dnsPolicy":"None"`},
	} {
		r := Project(load(t, "services: {a: {image: i, "+c.keys+"}}"), withImage())
		got, err := json.Marshal(r.Workloads[0].Object)
		if err != nil || len(r.Refusals) > 0 || !strings.Contains(string(got), c.want) {
			t.Errorf("%s: got %s (%v, %v), want %s in it", c.keys, got, err, r.Refusals, c.want)
		}
	}
}

func TestHealthCheckMergesWithImage(t *testing.T) {
	opts := Options{Images: map[string]Image{"i": {Health: Health{Test: []string{"CMD", "x"}, Timeout: time.Second, Retries: 2}}}}
	for check, want := range map[string]time.Duration{
		"{}": 62 * time.Second, "{interval: 2s, start_period: 1m}": 66 * time.Second, "{disable: true}": 0, "{test: [NONE]}": 0,
	} {
		w := Project(load(t, "services: {a: {image: i, healthcheck: "+check+"}}"), opts).Workloads[0]
		c := template(w).Spec.Containers[0]
		if got := w.Services[0].UnhealthyAfter; got != want || (c.ReadinessProbe != nil) != (want > 0) || c.LivenessProbe != nil {
			t.Errorf("%s: unhealthy after %v with the probe %v, want %v", check, got, c.ReadinessProbe, want)
		}
	}
}

func TestDraftWarnsOfWhatItCannotLearn(t *testing.T) {
	r := Project(load(t, "services: {a: {image: i, user: app, secrets: [s]}}\nsecrets: {s: {file: ./missing}}"), Options{Draft: true})
	if got, want := keysOf(r.Warnings), "a.image a.secrets a.secrets a.user"; got != want {
		t.Errorf("got the warnings %q, want %q", r.Warnings, want)
	}
	if sc := template(r.Workloads[0]).Spec.Containers[0].SecurityContext; sc == nil || sc.RunAsNonRoot == nil {
		t.Error("the container may run as root")
	}
	create(t, r)
}

func TestOrder(t *testing.T) {
	p := load(t, `
services:
  app: {image: i, network_mode: "service:vpn", depends_on: [db, monitor]}
  db: {image: i}
  monitor: {image: i, depends_on: [vpn]}
  other: {image: i, runtime: runsc, volumes: [/data]}
  vpn: {image: i}`)
	order := func(r *Result) (out []string) {
		for _, w := range r.Workloads {
			out = append(out, fmt.Sprint(w.Name, len(w.Services), len(w.DependsOn)))
		}
		return out
	}
	all := Project(p, withImage())
	for _, c := range []struct {
		name   string
		result *Result
		want   []string
	}{
		{"all", all, []string{"db1 0", "vpn2 1", "monitor1 1", "other1 0"}},
		{"with dependencies", all.Only([]string{"monitor"}, true), []string{"db1 0", "vpn2 1", "monitor1 1"}},
		{"without dependencies", all.Only([]string{"app"}, false), []string{"vpn2 0"}},
	} {
		if diff := cmp.Diff(c.want, order(c.result)); diff != "" {
			t.Errorf("%s: %s", c.name, diff)
		}
	}
	if got := keysOf(all.Warnings); got != "app.depends_on" {
		t.Errorf("got the warnings %q, want one about the loop", all.Warnings)
	}
	if part := all.Only([]string{"db"}, true); len(part.Refusals)+len(part.Claims) > 0 || len(all.Refusals)+len(all.Claims) != 2 {
		t.Errorf("db has the refusals %v and the claims %v of another service", part.Refusals, part.Claims)
	}
	opts := withImage()
	opts.Skip = []string{"other", "vpn", "typo"}
	if got, want := keysOf(Project(p, opts).Refusals), ".--skip app.network_mode"; got != want {
		t.Errorf("with --skip: got the refusals %q, want %q", got, want)
	}
}

func TestNobodyWaitsForServiceWithoutReplicas(t *testing.T) {
	r := Project(load(t, "services: {a: {image: i, scale: 0}, b: {image: i, depends_on: {a: {condition: service_healthy}}}}"), Options{})
	if w, _, _ := r.Find("b"); len(w.DependsOn) > 0 || template(w).Annotations[podspec.StartAfter] != "" {
		t.Errorf("b waits: %v, %v", w.DependsOn, template(w).Annotations)
	}
}

func TestIngressClosesUnsupportedRouter(t *testing.T) {
	const file = `services: {a: {image: i, expose: [80], labels: [traefik.http.routers.a.rule=Host("a"), traefik.http.routers.a.%s]}}`
	for label, closed := range map[string]bool{"middlewares=sso@file": true, "tls=true": false} {
		warnings := create(t, Project(load(t, fmt.Sprintf(file, label)), withImage()))
		if got := strings.Contains(fmt.Sprint(warnings), "answer 503"); got != closed {
			t.Errorf("%s: the API warns %q", label, warnings)
		}
	}
}

func TestChangeReplacesOnlyItsPod(t *testing.T) {
	const file = "services: {a: {image: i, env_file: env, labels: {l: %s}, volumes: ['./f:/f:ro'], ports: ['80']}, b: {image: j}}"
	templates := func(label, env, text, id string) []*corev1.PodTemplateSpec {
		r := Project(load(t, fmt.Sprintf(file, label), "env", env, "f", text), Options{Images: map[string]Image{"i": {ID: id}}})
		return []*corev1.PodTemplateSpec{template(r.Workloads[0]), template(r.Workloads[1])}
	}
	before := templates("x", "A=1", "1", "1")
	if diff := cmp.Diff(before, templates("z", "A=1", "1", "1")); diff != "" {
		t.Errorf("another directory or label changes a template: %s", diff)
	}
	for name, after := range map[string][]*corev1.PodTemplateSpec{
		"variable": templates("x", "A=2", "1", "1"), "file": templates("x", "A=1", "2", "1"), "image": templates("x", "A=1", "1", "2"),
	} {
		if cmp.Equal(before[0], after[0]) || !cmp.Equal(before[1], after[1]) {
			t.Errorf("another %s must change the first template only", name)
		}
	}
}

func TestHostileNames(t *testing.T) {
	long := strings.Repeat("x", 300)
	p := load(t, `
services:
  ..: {image: i, hostname: ../x, volumes: ["up:/a", "a_b:/b", "a-b:/c", "/:/host", "/..data"], networks: [default, sys]}
  a_b: {image: i, labels: {"traefik.http.routers./.rule": 'Host("a")'}, expose: [80]}
  a.b: {image: i, secrets: [{source: .., target: ../../etc/x}], environment: {..a: b}}
  a-b: {image: i, container_name: a-b-http, labels: {"traefik.http.routers._.rule": 'Host("b")'}, expose: [80]}
  `+long+`: {image: i, networks: {sys: {aliases: ["db,second"]}}}
volumes: {up: {name: ../../victim/data}, a_b: , a-b: }
networks: {sys: {name: ../kube-system}}
secrets: {..: {file: ./..s}}`, "..s", "s")
	r := Project(p, withImage())
	create(t, r) // all names are valid and differ
	for _, o := range r.Objects()[1:] {
		if ns := o.GetNamespace(); ns != "p" {
			t.Errorf("%s is in the namespace %q", o.GetName(), ns)
		}
	}
	if text := manifests(t, r); strings.Contains(text, "second") {
		t.Errorf("an invalid alias is served:\n%s", text)
	}
	if !slices.Contains(r.Mounts, Mount{Service: "..", Target: "/host", Source: "/", Place: OnNode, HostPath: "/"}) || len(r.Claims) != 4 {
		t.Errorf("got the mounts %+v, want / and four claims", r.Mounts)
	}
}

func TestGPUsBecomeCDIDevices(t *testing.T) {
	reserve := func(device string) string {
		return "deploy: {resources: {reservations: {devices: [{" + device + "}]}}}"
	}
	for _, c := range []struct{ name, keys, want string }{
		{"all", "gpus: all", "nvidia.com/gpu=all"},
		{"a count", "gpus: [{count: 2}]", "nvidia.com/gpu=0 nvidia.com/gpu=1"},
		{"no count", reserve("capabilities: [gpu]"), "nvidia.com/gpu=all"},
		{"IDs", reserve("driver: nvidia, device_ids: ['3', GPU-1f], capabilities: [gpu]"), "nvidia.com/gpu=3 nvidia.com/gpu=GPU-1f"},
		{"the driver cdi", reserve("driver: cdi, device_ids: [amd.com/gpu=0], capabilities: [gpu]"), "amd.com/gpu=0"},
		{"a device", "devices: [nvidia.com/gpu=1]", "nvidia.com/gpu=1"},
		{"the runtime", "runtime: nvidia, environment: {NVIDIA_VISIBLE_DEVICES: '1,2'}", "nvidia.com/gpu=1 nvidia.com/gpu=2"},
		{"the runtime and a count", "runtime: nvidia, gpus: [{count: 1}]", "nvidia.com/gpu=0"},
	} {
		r := Project(load(t, "services: {a: {image: i, "+c.keys+"}}"), withImage())
		if len(r.Refusals) > 0 {
			t.Fatalf("%s: %v", c.name, r.Refusals)
		}
		pod := template(r.Workloads[0])
		options, err := podspec.OptionsOf(pod.Annotations, &pod.Spec)
		if got := strings.Join(options["a"].CDIDevices, " "); got != c.want || err != nil {
			t.Errorf("%s: got %q, %v; want %q", c.name, got, err, c.want)
		}
	}
}
