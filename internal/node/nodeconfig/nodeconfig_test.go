package nodeconfig

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func parse(t *testing.T, join bool, args ...string) (Config, error) {
	t.Helper()
	var c Config
	f := pflag.NewFlagSet("noded", pflag.ContinueOnError)
	c.Flags(f)
	if err := f.Parse(args); err != nil {
		t.Fatal(err)
	}
	err := c.Load(f, join)
	return c, err
}

// The flags of join also apply to the daemon, which is started without flags.
func TestJoinKeepsItsFlags(t *testing.T) {
	file := filepath.Join(t.TempDir(), "etc", "noded.yaml")
	c, err := parse(t, true, "--config", file, "--name", "n7", "--advertise-address=192.0.2.7", "--max-pods=12",
		"--dns-upstream=192.0.2.1,192.0.2.2:5353")
	if err != nil {
		t.Fatal(err)
	}
	if err := c.WriteIfMissing(); err != nil {
		t.Fatal(err)
	}
	reloaded, err := parse(t, false, "--config", file)
	if err != nil || reloaded.Name != "n7" || reloaded.AdvertiseAddress != "192.0.2.7" || reloaded.MaxPods != 12 ||
		strings.Join(reloaded.DNSUpstream, " ") != "192.0.2.1 192.0.2.2:5353" {
		t.Errorf("%v: %+v", err, reloaded)
	}
	before, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if c, err = parse(t, true, "--config", file, "--max-pods=13"); err != nil || c.MaxPods != 13 || c.Name != "n7" {
		t.Errorf("a flag did not take precedence over the file: %v: %+v", err, c)
	}
	if err := c.WriteIfMissing(); err != nil {
		t.Fatal(err)
	}
	if after, err := os.ReadFile(file); err != nil || string(after) != string(before) {
		t.Errorf("an existing file was changed to\n%s%v", after, err)
	}
}

func TestBadConfig(t *testing.T) {
	for name, c := range map[string]struct{ text, flag, says string }{
		"unknown key":       {"colour: red", "", `unknown key "colour"`},
		"name":              {"name: A_b", "", `name "A_b"`},
		"address":           {"name: a\nadvertise-address: 127.0.0.1", "", "advertise-address"},
		"one family twice":  {"name: a\nadvertise-address: fd00::1,fd00::2", "", "advertise-address"},
		"relative folder":   {"name: a\nadvertise-address: 192.0.2.1\ndata-dir: x", "", `data-dir "x"`},
		"max-restart-delay": {"name: a\nadvertise-address: 192.0.2.1", "--max-restart-delay=6m", "1s to 5m"},
		"leave timeout":     {"name: a\nadvertise-address: 192.0.2.1", "--leave-services-timeout=1m", "1s to 30s"},
		"replica timeout":   {"name: a\nadvertise-address: 192.0.2.1", "--replica-timeout=1m", "replica-timeout"},
		"max-pods":          {"name: a\nadvertise-address: 192.0.2.1", "--max-pods=0", "max-pods 0"},
		"shared volume-dir": {"name: a\nadvertise-address: 192.0.2.1\ndata-dir: /x\nvolume-dir: /x", "", "would remove the volumes"},
		"trash size":        {"name: a\nadvertise-address: 192.0.2.1\nvolume-trash-size: much", "", `volume-trash-size "much"`},
		"pressure-hold":     {"name: a", "--pressure-hold=-1s", `pressure-hold "-1s"`},
		"image-max-age":     {"name: a", "--image-max-age=30d", `image-max-age "30d"`},
		"ended logs' age":   {"name: a", "--ended-logs-max-age=7d", `ended-logs-max-age "7d"`},
		"ended logs' size":  {"name: a", "--ended-logs-size=-1Gi", `ended-logs-size "-1Gi"`},
		"conntrack-max":     {"name: a", "--conntrack-max=5", "conntrack-max 5"},
		"dns-upstream":      {"name: a\nadvertise-address: 192.0.2.1\ndns-upstream: [one]", "", `dns-upstream "one"`},
		"shutdown":          {"name: a\nadvertise-address: 192.0.2.1\nshutdown-grace-period: soon", "", `shutdown-grace-period "soon"`},
		"shutdown, number":  {"name: a\nadvertise-address: 192.0.2.1\nshutdown-grace-period: 60", "", "shutdown-grace-period"},
		"critical pods": {"name: a\nadvertise-address: 192.0.2.1", "--shutdown-grace-period-critical-pods=2m",
			"at most shutdown-grace-period (1m0s)"},
		"log-level":        {"name: a\nadvertise-address: 192.0.2.1\nlog-level: loud", "", "log-level"},
		"file not there":   {"", "", "no such file"},
		"no YAML":          {"- a: [", "", "noded.yaml"},
		"type of a value":  {"name: [a]", "", "name"},
		"registry's field": {"registries: {a: {plain: true}}", "", `unknown key "plain"`},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "noded.yaml")
			if c.text != "" {
				if err := os.WriteFile(file, []byte(c.text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			args := []string{"--config", file}
			if c.flag != "" {
				args = append(args, c.flag)
			}
			if _, err := parse(t, false, args...); err == nil || !strings.Contains(err.Error(), c.says) {
				t.Errorf("%v, want %q", err, c.says)
			}
		})
	}
}

// The default cgroup depends on which units run, so an explicit --cgroup-root is saved even if it equals the current default.
func TestCgroupOfTheMoment(t *testing.T) {
	file := filepath.Join(t.TempDir(), "noded.yaml")
	plain, err := parse(t, true, "--config", file, "--name=n7")
	if err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{nil, {"--cgroup-root", plain.CgroupRoot}} {
		c, err := parse(t, true, append([]string{"--config", file, "--name=n7"}, args...)...)
		if err != nil {
			t.Fatal(err)
		}
		if err := c.WriteIfMissing(); err != nil {
			t.Fatal(err)
		}
		b, err := os.ReadFile(file)
		if err != nil || strings.Contains(string(b), "cgroup-root") != (args != nil) {
			t.Errorf("%q writes %v\n%s", args, err, b)
		}
		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
	}
}
