package memberconfig

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/testkit/reference"
)

// parse returns the configuration with which a command would run.
func parse(t *testing.T, file string, args ...string) (Config, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "controld.yaml")
	if err := os.WriteFile(path, []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	var got Config
	cmd := &cobra.Command{Use: "controld", SilenceErrors: true, SilenceUsage: true}
	Bind(cmd, func(_ context.Context, c Config, _ []string) error {
		got = c
		return nil
	})
	cmd.SetArgs(append([]string{"--config", path}, args...))
	return got, cmd.ExecuteContext(t.Context())
}

func TestConfig(t *testing.T) {
	c, err := parse(t, "name: c1\nserver-names: [a.example, 192.0.2.1]\nrollout-hold: 5s\nhttps-port: 1000\n", "--https-port", "2000",
		"--log-level=debug")
	if err != nil {
		t.Fatal(err)
	}
	if c.Name != "c1" || len(c.ServerNames) != 2 || c.RolloutHold.Std() != 5*time.Second || c.HTTPSPort != 2000 || c.LogLevel != "debug" ||
		c.GRPCPort != 7443 {
		t.Errorf("got %+v", c)
	}
	if c, err = parse(t, "name: c1\nserver-names: [a]\n", "--server-names", "b,c"); err != nil ||
		strings.Join(c.ServerNames, " ") != "b c" {
		t.Errorf("a list given twice: %v, %v", c.ServerNames, err)
	}
}

func TestConfigIsRefused(t *testing.T) {
	for _, tt := range []struct{ name, file, flag, want string }{
		{"unknown key", "colour: x\n", "", `unknown key "colour"`},
		{"wrong type", "https-port: many\n", "", "https-port"},
		{"port of no number", "https-port: 70000\n", "", "https-port"},
		{"duration without unit", "rollout-hold: 40\n", "", "such as 40s"},
		{"name", "name: Not_A_Name\n", "", "name:"},
		{"advertise-address", "advertise-address: host\n", "", "advertise-address:"},
		{"unspecified advertise-address", "advertise-address: 0.0.0.0\n", "", "advertise-address:"},
		{"listen-address", "listen-address: host\n", "", "listen-address:"},
		{"server-names", "server-names: ['a b']\n", "", "server-names:"},
		{"pod-cidr", "pod-cidr: 10.244.0.1/16\n", "", "pod-cidr:"},
		{"small pod-cidr", "pod-cidr: 10.244.0.0/25\n", "", "must be /24 or larger"},
		{"small IPv6 pod-cidr", "pod-cidr: fd00::/80\nservice-cidr: fd01::/112\n", "", "must be /64 or larger"},
		{"one family twice", "pod-cidr: 10.1.0.0/16,10.2.0.0/16\n", "", "at most one IPv4 range"},
		{"other order", "pod-cidr: fd00::/56,10.1.0.0/16\nservice-cidr: 10.2.0.0/16,fd01::/112\n", "", "in the same order"},
		{"small service-cidr", "service-cidr: 10.96.0.0/30\n", "", "service range"},
		{"overlap", "pod-cidr: 10.96.0.0/12\n", "", "overlap"},
		{"cluster-domain", "cluster-domain: '-'\n", "", "cluster-domain:"},
		{"log-level", "", "--log-level=loud", "log-level:"},
		{"data-dir", "data-dir: ''\n", "", "data-dir:"},
		{"same ports", "grpc-port: 6443\n", "", "must differ"},
		{"rollout-hold", "rollout-hold: -1s\n", "", "rollout-hold:"},
		{"lead", "lead: first\n", "", "must be normal or last"},
		{"heartbeat-timeout", "heartbeat-timeout: 1ms\n", "", "heartbeat-timeout:"},
		{"election-timeout", "election-timeout: 300ms\n", "", "election-timeout:"},
		{"cache-mib", "cache-mib: -1\n", "", "cache-mib:"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			file := tt.file
			if !strings.HasPrefix(file, "name:") {
				file += "name: c1\n"
			}
			var args []string
			if tt.flag != "" {
				args = append(args, tt.flag)
			}
			if _, err := parse(t, file, args...); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want %q", err, tt.want)
			}
		})
	}
}

func TestConfigIsWrittenAsItIsRead(t *testing.T) {
	c := Defaults()
	c.Name, c.HTTPSPort, c.RolloutHold, c.ServerNames = "c1", 16443, Duration(time.Minute), []string{"a.example"}
	c.File = filepath.Join(t.TempDir(), "controld.yaml")
	if err := c.WriteIfMissing(); err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(c.File)
	if err != nil {
		t.Fatal(err)
	}
	var keys map[string]any
	if err := yaml.Unmarshal(b, &keys); err != nil || len(keys) != 4 {
		t.Errorf("%v\n%s", err, b)
	}
	got, err := parse(t, string(b))
	if err != nil || got.HTTPSPort != 16443 || got.RolloutHold != c.RolloutHold || got.Name != "c1" {
		t.Errorf("%v: %+v", err, got)
	}
}

func TestFixedSettings(t *testing.T) {
	c := Defaults()
	c.Name = "c1"
	s, err := c.ClusterSettings()
	if err != nil {
		t.Fatal(err)
	}
	if err := c.CheckFixed(s); err != nil {
		t.Error(err)
	}
	if b, err := json.Marshal(s); err != nil || !strings.Contains(string(b), `"podCIDR":"10.244.0.0/16","serviceCIDR":"10.96.0.0/16"`) {
		t.Errorf("the settings are stored as %s, %v", b, err)
	}
	c.PodCIDR = "10.1.0.0/16"
	if err := c.CheckFixed(s); err == nil || !strings.Contains(err.Error(), "pod-cidr") || !strings.Contains(err.Error(), "10.244.0.0/16") {
		t.Errorf("got %v", err)
	}
}

func TestReference(t *testing.T) {
	c, cmd := Defaults(), &cobra.Command{}
	c.Name = "" // the host's
	c.flags(cmd)
	reference.Settings(t, "controld", c, cmd.Flags())
}
