package podspec

import (
	"math"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestOptionsOf(t *testing.T) {
	spec := &corev1.PodSpec{Containers: []corev1.Container{{Name: "c"}}, InitContainers: []corev1.Container{{Name: "i"}}}
	device := func(fields string) string { return `{"c": {"devices": [{` + fields + `}]}}` }
	ulimit := func(name, fields string) string { return `{"c": {"ulimits": {"` + name + `": {` + fields + `}}}}` }
	for _, tt := range []struct{ name, text, refusal string }{
		{"nothing", `{}`, ""},
		{"an init container", `{"i": {"stopSignal": "int"}}`, ""},
		{"a device", device(`"hostPath": "/dev/serial/by-path/pci-0000:00", "path": "/dev/stick", "access": "rw"`), ""},
		{"no limit", ulimit("memlock", `"soft": -1, "hard": -1`), ""},
		{"an empty value", ``, "write JSON such as"},
		{"YAML", `c: {stopSignal: INT}`, "write JSON such as"},
		{"an unknown field", `{"c": {"ulimit": {}}}`, "unknown field"},
		{"a field in capitals", `{"c": {"Devices": []}}`, "unknown field"},
		{"a container twice", `{"c": {}, "c": {}}`, "duplicate field"},
		{"too much", `{}` + strings.Repeat(" ", maxOptionsSize), "at most 16384"},
		{"an unknown container", `{"d": {}}`, `no container "d"`},
		{"an unknown signal", `{"c": {"stopSignal": "SIGNONE"}}`, "stopSignal: "},
		{"a file outside /dev", device(`"hostPath": "/etc/shadow"`), "devices[0].hostPath"},
		{"a path that leaves /dev", device(`"hostPath": "/dev/../etc"`), "devices[0].hostPath"},
		{"all of /dev", device(`"hostPath": "/dev/"`), "devices[0].hostPath"},
		{"a relative path", device(`"hostPath": "/dev/a", "path": "a"`), "devices[0].path"},
		{"unknown access", device(`"hostPath": "/dev/a", "access": "rxw"`), "devices[0].access"},
		{"a path twice", device(`"hostPath": "/dev/a"}, {"hostPath": "/dev/b", "path": "/dev/a"`), "another device"},
		{"too many devices", device(strings.Repeat("}, {", maxDevices)), "at most 64"},
		{"an unknown limit", ulimit("files", `"soft": 1, "hard": 1`), "use one of as, core"},
		{"no soft limit", ulimit("nofile", `"hard": 1`), "set both"},
		{"a negative limit", ulimit("nofile", `"soft": 1, "hard": -2`), "set both"},
		{"soft above hard", ulimit("nofile", `"soft": -1, "hard": 5`), "soft exceeds hard"},
	} {
		_, err := OptionsOf(map[string]string{ContainerOptions: tt.text}, spec)
		if (err == nil) != (tt.refusal == "") || err != nil && !strings.Contains(err.Error(), tt.refusal) {
			t.Errorf("%s: got %v, want %q", tt.name, err, tt.refusal)
		}
	}
	spec.HostUsers = new(false)
	if _, err := OptionsOf(map[string]string{ContainerOptions: device(`"hostPath": "/dev/a", "path": "/dev/b"`)}, spec); err == nil {
		t.Error("a device was renamed in a user namespace")
	}
}

func TestRaisedUlimits(t *testing.T) {
	for _, tt := range []struct {
		name   string
		hard   int64
		raises bool
	}{
		{"nofile", 1 << 20, false}, {"nofile", 1<<20 + 1, true}, {"nofile", -1, true}, {"memlock", -1, true},
		{"core", -1, false}, {"rtprio", 0, false}, {"rtprio", 1, true}, {"nproc", math.MaxInt64, true},
	} {
		if got := (Ulimit{Soft: new(int64(0)), Hard: &tt.hard}).Raises(tt.name); got != tt.raises {
			t.Errorf("%s %d: raises is %v, want %v", tt.name, tt.hard, got, tt.raises)
		}
	}
}

func TestParseDNSAliases(t *testing.T) {
	got, err := ParseDNSAliases("my_db, DB,db.local,a.b.c.d.e,svc,1a")
	if want := []string{"my_db", "DB", "db.local", "a.b.c.d.e", "svc", "1a"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
	for _, value := range []string{
		"a,", "a b", "a/b", "*.a", "a.", "-a", "\u212a", "10.0.0.1", "7", "a.b.c.d.e.f", "db.shop.SVC", "db.shop.svc.cluster.local",
		strings.Repeat("a", 64), strings.Repeat(strings.Repeat("a", 50)+".", 3) + "a", strings.Repeat("a,", MaxDNSAliases) + "a",
	} {
		if got, err := ParseDNSAliases(value); err == nil {
			t.Errorf("%q was accepted as %q", value, got)
		}
	}
}
