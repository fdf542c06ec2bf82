package podworker

import (
	"encoding/json"
	"errors"
	"flag"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/volumes"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// TestGoldenSpecs compares the configuration of each pod in testdata with the file beside it.
func TestGoldenSpecs(t *testing.T) {
	pods, err := filepath.Glob("testdata/*.yaml")
	if err != nil || len(pods) == 0 {
		t.Fatalf("no pods: %v", err)
	}
	img := images.Image{
		ID: "sha256:1", RepoDigests: []string{"docker.io/library/img@sha256:2"}, Layers: []string{"/layers/b", "/layers/a"},
		Config: images.ContainerConfig{Entrypoint: []string{"/entry"}, Cmd: []string{"cmd"}, Env: []string{"IMG=i"}, WorkingDir: "/img",
			User: "web:web", StopSignal: "SIGQUIT"},
	}
	for _, file := range pods {
		t.Run(filepath.Base(file), func(t *testing.T) {
			b, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			p := &corev1.Pod{}
			if err := yaml.UnmarshalStrict(b, p); err != nil {
				t.Fatal(err)
			}
			w, cl := lone(t, p)
			cl.env = []corev1.EnvVar{{Name: "KUBERNETES_SERVICE_HOST", Value: "10.96.0.1"}}
			if err := w.volumes.apply(t.Context(), w.record); err != nil {
				t.Fatal(err)
			}
			w.record.state.netns = "/run/netns/uid-1"
			out := []any{}
			sb, err := w.sandbox.configs.sandbox(w.record)
			if err != nil {
				t.Fatal(err)
			}
			if err := sb.Validate(); err != nil {
				t.Error(err)
			}
			out = append(out, sb)
			for _, c := range allContainers(p) {
				w.record.state.containers[c.Name].image = &img
				cfg, err := w.starter.configs.container(t.Context(), w.record, c, w.record.state.containers[c.Name])
				if err != nil {
					out = append(out, c.Name+": "+err.Error())
					continue
				}
				if err := cfg.Validate(); err != nil {
					t.Error(err)
				}
				adj := 0
				if *cfg.OOMScoreAdj == 1000 || *cfg.OOMScoreAdj < 0 { // other values depend on the machine's memory
					adj = *cfg.OOMScoreAdj
				}
				cfg.OOMScoreAdj = &adj
				out = append(out, cfg)
			}
			text, err := json.MarshalIndent(out, "", "  ")
			if err != nil {
				t.Fatal(err)
			}
			root := filepath.Dir(w.files.root)
			got := strings.ReplaceAll(string(text), root, "DIR") + "\n"
			name := strings.TrimSuffix(file, ".yaml") + ".golden"
			if *update {
				if err := os.WriteFile(name, []byte(got), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			want, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			if got != string(want) {
				t.Errorf("%s became (see -update):\n%s", file, got)
			}
		})
	}
}

func TestStopSignal(t *testing.T) {
	for in, want := range map[string]syscall.Signal{
		"": 0, "SIGTERM": 15, "TERM": 15, "sigint": 2, "9": 9, "SIGTSTP": 20, "SIGRTMIN": 34, "SIGRTMIN+3": 37, "RTMAX-1": 63,
	} {
		if got, err := stopSignal(in); err != nil || got != want {
			t.Errorf("%q: %d, %v; want %d", in, got, err, want)
		}
	}
	for _, in := range []string{"SIGNONE", "0", "65", "-1", "x", "RTMIN-1", "RTMAX+1"} {
		if got, err := stopSignal(in); err == nil {
			t.Errorf("%q: %d", in, got)
		}
	}
}

func TestOOMScore(t *testing.T) {
	with := func(c corev1.Container, memory string) corev1.Container {
		c.Resources.Requests = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(memory)}
		return c
	}
	const total = 1000
	tests := []struct {
		name  string
		qos   corev1.PodQOSClass
		class string
		spec  corev1.Container
		want  int
	}{
		{"guaranteed", corev1.PodQOSGuaranteed, "", con("a"), -997},
		{"best effort", corev1.PodQOSBestEffort, "", con("a"), 1000},
		{"critical", corev1.PodQOSBestEffort, "system-node-critical", con("a"), -997},
		{"no request", corev1.PodQOSBurstable, "", con("a"), 999},
		{"a quarter of the memory", corev1.PodQOSBurstable, "", with(con("a"), "250"), 750},
		{"more than all memory", corev1.PodQOSBurstable, "", with(con("a"), "5000"), 3},
		{"sidecar below the app containers", corev1.PodQOSBurstable, "", with(side("s"), "250"), 600},
		{"sidecar above an app container", corev1.PodQOSBurstable, "", with(side("s"), "450"), 550},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			p := podOf(corev1.RestartPolicyAlways, with(con("x"), "400"), with(con("y"), "900"))
			p.Status.QOSClass = tt.qos
			p.Spec.PriorityClassName = tt.class
			if got := oomScore(p, &tt.spec, total); got != tt.want {
				t.Errorf("%s %s: %d, want %d", tt.qos, tt.spec.Name, got, tt.want)
			}
		})
	}
	if got := scoreFor(1, 0); got != 999 {
		t.Errorf("without a total: %d", got)
	}
}

func TestSysctls(t *testing.T) {
	const ports, ping = "net.ipv4.ip_unprivileged_port_start", "net.ipv4.ping_group_range"
	for name, tt := range map[string]struct {
		host bool
		own  []corev1.Sysctl
		want map[string]string
	}{
		"default": {want: map[string]string{ports: "0", ping: "0 2147483647"}},
		"own": {own: []corev1.Sysctl{{Name: "net/ipv4/ip_unprivileged_port_start", Value: "1024"}},
			want: map[string]string{ports: "1024", ping: "0 2147483647"}},
		"host network": {host: true},
	} {
		p := podOf(corev1.RestartPolicyAlways, con("a"))
		p.Spec.HostNetwork = tt.host
		p.Spec.SecurityContext = &corev1.PodSecurityContext{Sysctls: tt.own}
		w, _ := lone(t, p)
		cfg, err := w.sandbox.configs.sandbox(w.record)
		if err != nil || !maps.Equal(cfg.Sysctls, tt.want) {
			t.Errorf("%s: %v, %v; want %v", name, cfg.Sysctls, err, tt.want)
		}
	}
}

func TestNonRoot(t *testing.T) {
	yes := true
	no := false
	root := int64(0)
	user := int64(7)
	p := podOf(corev1.RestartPolicyAlways)
	for _, tt := range []struct {
		name string
		must *bool
		user *int64
		img  string
		want string
	}{
		{"not required", nil, nil, "", ""},
		{"root allowed", &no, &root, "", ""},
		{"user in the spec", &yes, &user, "", ""},
		{"user in the image", &yes, nil, "7", ""},
		{"user with group root", &yes, nil, "7:root", ""},
		{"root in the spec", &yes, &root, "7",
			`container's runAsUser breaks non-root policy (pod: "p_demo(uid-1)", container: a)`},
		{"image without a user", &yes, nil, "",
			`container has runAsNonRoot and image will run as root (pod: "p_demo(uid-1)", container: a)`},
		{"root in the image", &yes, nil, "0",
			`container has runAsNonRoot and image will run as root (pod: "p_demo(uid-1)", container: a)`},
		{"user by name", &yes, nil, "web",
			`container has runAsNonRoot and image has non-numeric user (web), cannot verify user is non-root (pod: ` +
				`"p_demo(uid-1)", container: a)`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			err := nonRoot(tt.must, tt.user, images.Image{Config: images.ContainerConfig{User: tt.img}}, "a", p)
			if err == nil {
				err = errors.New("")
			}
			if err.Error() != tt.want {
				t.Errorf("%v %v %q: %v, want %q", tt.must, tt.user, tt.img, err, tt.want)
			}
		})
	}
}

func TestPullSecrets(t *testing.T) {
	p := podOf(corev1.RestartPolicyAlways, con("a"))
	p.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: "new"}, {Name: "old"}, {Name: "none"}, {Name: "bad"}}
	_, cl := lone(t, p)
	cl.secrets["demo/new"] = &corev1.Secret{Data: map[string][]byte{
		corev1.DockerConfigJsonKey: []byte(`{"auths":{"one.test":{"auth":"dTpw"},"two.test":{"username":"x","password":"y"}}}`),
	}}
	cl.secrets["demo/old"] = &corev1.Secret{
		Data: map[string][]byte{corev1.DockerConfigKey: []byte(`{"https://one.test/v2/":{"username":"o","password":"p"}}`)},
	}
	cl.secrets["demo/bad"] = &corev1.Secret{Data: map[string][]byte{corev1.DockerConfigJsonKey: []byte(`{`)}}
	got, problems := PullSecrets(cl.Secret, p)
	want := []images.Auth{
		{For: "one.test", Username: "u", Password: "p"}, {For: "two.test", Username: "x", Password: "y"},
		{For: "https://one.test/v2/", Username: "o", Password: "p"},
	}
	if !slices.Equal(got, want) || len(problems) != 2 {
		t.Errorf("logins %+v, problems %q", got, problems)
	}
}

// Mounts inside a volume with files from the API get a mount point there: other volumes, the
// pod's own files, and the volumes of the image.
func TestPlacesForMounts(t *testing.T) {
	c := con("a")
	c.TerminationMessagePath = "/etc/cfg/last/words"
	c.VolumeMounts = []corev1.VolumeMount{
		{Name: "scratch", MountPath: "/etc/cfg/sub"}, {Name: "cm", MountPath: "/etc/cfg/"}, {Name: "cm", MountPath: "/etc"},
		{Name: "scratch", MountPath: "/srv"}, {Name: "cm", MountPath: "/srv/cfg"},
		{Name: "cm", MountPath: "/run/secrets"}, {Name: "scratch", MountPath: "/var/run/secrets/kubernetes.io/serviceaccount"},
	}
	p := podOf(corev1.RestartPolicyAlways, c)
	p.Spec.Volumes = []corev1.Volume{
		{Name: "scratch", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
		{Name: "cm",
			VolumeSource: corev1.VolumeSource{
				ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: "cm"}},
			}},
	}
	w, cl := lone(t, p)
	cl.maps["demo/cm"] = &corev1.ConfigMap{Data: map[string]string{"key": "v"}}
	dir := t.TempDir()
	store, err := volumes.Open(volumes.Options{
		Dir: filepath.Join(dir, "volumes"), Mounts: filepath.Join(dir, "kubelet"), RunDir: filepath.Join(dir, "run"),
	})
	if err != nil {
		t.Fatal(err)
	}
	w.volumes.store = store
	for _, err := range []error{w.volumes.apply(t.Context(), w.record), w.sandbox.writeFiles(w.record)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	layer := t.TempDir()
	if err := errors.Join(os.MkdirAll(filepath.Join(layer, "var"), 0o755),
		os.Symlink("/run", filepath.Join(layer, "var/run"))); err != nil {
		t.Fatal(err)
	}
	w.record.state.containers["a"].image = &images.Image{Layers: []string{layer},
		Config: images.ContainerConfig{Cmd: []string{"run"}, Volumes: []string{"/etc/cfg/data", "var/lib/", "/srv", "/"}}}
	cfg, err := w.starter.configs.container(t.Context(), w.record, &c, w.record.state.containers["a"])
	if err != nil {
		t.Fatal(err)
	}
	if want := []string{"/etc/cfg/data", "/var/lib"}; !slices.Equal(cfg.Volumes, want) {
		t.Errorf("volumes of the image: %q, want %q", cfg.Volumes, want)
	}
	entries, err := os.ReadDir(w.volumes.paths()["cm"])
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), "..") {
			got = append(got, e.Name()+" "+e.Type().String())
		}
	}
	want := []string{
		"cfg d---------", "data d---------", "hostname ----------", "hosts ----------", "key L---------",
		"kubernetes.io d---------", "last d---------", "resolv.conf ----------", "sub d---------",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the volume has\n%q, want\n%q", got, want)
	}
}

// Two spellings of a path give another volume the target of a volume with files from the API. Creating a mount point in that other
// volume would follow the pod's links, or begin at the node's root.
func TestMountsWithOneTargetReachNoFileOfTheNode(t *testing.T) {
	for _, tt := range []struct {
		name  string
		other corev1.VolumeSource
	}{
		{"emptyDir", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
		{"image", corev1.VolumeSource{Image: &corev1.ImageVolumeSource{Reference: "img"}}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir, err := filepath.EvalSymlinks(t.TempDir())
			if err != nil {
				t.Fatal(err)
			}
			t.Chdir(dir)
			key := filepath.Join(dir, "key")
			c := con("a", "run")
			c.VolumeMounts = []corev1.VolumeMount{{Name: "other", MountPath: "/a"}, {Name: "api", MountPath: "/a/"}}
			if tt.other.Image != nil {
				c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: "api", MountPath: "/a" + key})
			} else {
				c.TerminationMessagePath = "/a/key"
			}
			p := podOf(corev1.RestartPolicyAlways, c)
			p.Spec.Volumes = []corev1.Volume{
				{Name: "other", VolumeSource: tt.other},
				{Name: "api", VolumeSource: corev1.VolumeSource{DownwardAPI: &corev1.DownwardAPIVolumeSource{}}},
			}
			w, _ := lone(t, p)
			w.volumes.store, err = volumes.Open(volumes.Options{Dir: t.TempDir(), Mounts: t.TempDir(), RunDir: t.TempDir()})
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(w.volumes.apply(t.Context(), w.record), os.WriteFile(key, []byte("secret"), 0o600)); err != nil {
				t.Fatal(err)
			}
			scratch, writable := w.volumes.paths()["other"]
			if writable {
				if err := os.Symlink(dir, filepath.Join(scratch, "..data")); err != nil {
					t.Fatal(err)
				}
			}
			for _, puller := range w.record.state.pullers() {
				puller.image = &images.Image{}
			}

			if _, err := w.starter.configs.container(t.Context(), w.record, &c, w.record.state.containers["a"]); err != nil {
				t.Fatal(err)
			}
			if got, err := os.ReadFile(key); err != nil || string(got) != "secret" {
				t.Errorf("the node's file has %q, %v; want it unchanged", got, err)
			}
			if got, err := os.ReadFile(filepath.Join(scratch, "key")); writable && err == nil {
				t.Errorf("the pod's volume has %q, want no copy of the node's file", got)
			}
		})
	}
}
