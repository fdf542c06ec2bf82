//go:build unix

package upgrade

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// fakePrograms is installed under many names. Its ssh runs the command here, with the script's paths moved below
// $ROOT. The programs that change a host add their arguments to the file calls.
const fakePrograms = `#!/bin/sh
name=${0##*/}
case "$name $*" in
ssh*) echo "$*" >"$ROOT/ssh-arguments"; [ -z "$SSH_ERROR" ] || { echo "$SSH_ERROR" >&2; exit 255; }
	for command; do :; done
	echo "Welcome"; sed -E "s,/(etc/wherry|var/lib/wherry|usr/bin/noded|proc/uptime),$ROOT&,g" | sh -c "$command" ;;
id*) echo "${REMOTE_UID:-0}" ;;
sudo*) echo "sudo $*" >>"$ROOT/calls"; shift; exec "$@" ;;
noded*) echo "noded version v$(cat "$ROOT/version")" ;;
dpkg-query*Status*) [ "$MANAGER" = apt ] && echo "hold ok installed" ;;
rpm*--quiet*) [ "$MANAGER" = dnf ] ;;
dpkg-query* | rpm*) cat "$ROOT/version" ;;
apt-cache*) printf 'wherry:\n  Installed: 1\n  Candidate: 2~rc1\n' ;;
"apt-mark showhold"*) printf %s "$HELD" ;;
dnf*repoquery*) printf '2~rc1\n\n' ;;
systemctl*Monotonic*) echo "$((1000 - ${AGE:-20}))000000" ;;
"systemctl show"*) echo "${RESTARTS:-0}" ;;
systemctl*is-*) ;;
"apt-get install"* | "dnf upgrade"*) for last; do :; done; echo "$name $1 $last" >>"$ROOT/calls"
	[ -z "$INSTALL_ERROR" ] || { echo "$INSTALL_ERROR"; exit 100; }
	printf '2~rc1' >"$ROOT/version" ;;
*) echo "$name $*" >>"$ROOT/calls" ;;
esac
`

// installFakes puts the fake programs into the PATH. Its member is a-1 of the cluster home, and its node has a
// data directory of its own.
func installFakes(t *testing.T, installed string) (read func(name string) string) {
	root := t.TempDir()
	for name, text := range map[string]string{
		"usr/bin/fake":          fakePrograms,
		"version":               installed,
		"proc/uptime":           "1000.25 17.00\n",
		"calls":                 "",
		"ssh-arguments":         "",
		"etc/wherry/noded.yaml": `data-dir: "` + root + `/data" # a disk` + "\n",
		"data/cluster.json":     `{"format":1,"cluster":"home","members":[]}`,

		"var/lib/wherry/controld/member/member.json": "{\n  \"id\": \"a-1\",\n  \"settings\": {\n    \"clusterID\": \"home\"\n  }\n}\n",
	} {
		path := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for name := range strings.FieldsSeq("ssh id sudo noded dpkg-query rpm apt-cache apt-mark apt-get dnf systemctl") {
		if err := os.Symlink("fake", filepath.Join(root, "usr/bin", name)); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("ROOT", root)
	t.Setenv("MANAGER", "apt")
	t.Setenv("PATH", root+"/usr/bin:"+os.Getenv("PATH"))
	return func(name string) string {
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(string(text))
	}
}

func TestScript(t *testing.T) {
	install := Order{Action: Install, Cluster: "home", Version: "2~rc1"}
	tests := []struct {
		name, env, installed string
		order                Order
		want                 Installation
		wantErr, wantCalls   string
	}{
		{
			name: "inspect a member", order: Order{Action: Inspect, Member: "a-1"},
			want: Installation{"home", "apt", "1", "2~rc1", "v1"}, wantCalls: "apt-get -qq update",
		},
		{
			name: "inspect with dnf and sudo", env: "MANAGER=dnf REMOTE_UID=1000", order: Order{Action: Inspect, Cluster: "home"},
			want: Installation{"home", "dnf", "1", "2~rc1", "v1"}, wantCalls: "sudo -n sh -s",
		},
		{name: "apt", order: install, want: Installation{"home", "apt", "2~rc1", "", "v2~rc1"}, wantCalls: "apt-get install wherry=2~rc1"},
		{
			name: "dnf", env: "MANAGER=dnf", order: install,
			want: Installation{"home", "dnf", "2~rc1", "", "v2~rc1"}, wantCalls: "dnf upgrade wherry-2~rc1",
		},
		{
			name: "installed already", installed: "2~rc1", order: install, want: Installation{"home", "apt", "2~rc1", "", "v2~rc1"},
			wantCalls: "apt-get install wherry=2~rc1\nsystemctl try-restart controld.service noded.service",
		},
		{
			name: "a hold outlasts a failure", env: "HELD=wherry INSTALL_ERROR=full", order: install,
			wantErr: "h answers:\n  | full", wantCalls: "apt-get install wherry=2~rc1\napt-mark hold wherry",
		},
		{name: "an archive", env: "MANAGER=none", order: install, wantErr: "your copy of install.sh"},
		{name: "another member", order: Order{Action: Install, Member: "b-1", Cluster: "home"}, wantErr: "not the member b-1"},
		{name: "another cluster", order: Order{Action: Inspect, Cluster: "work"}, wantErr: "not a node of the cluster"},
		{name: "no cluster", order: Order{Action: Inspect}, wantErr: "not a node of the cluster"},
		{name: "verify", order: Order{Action: Verify, Cluster: "home"}, want: Installation{"home", "apt", "1", "", "v1"}},
		{name: "a crash loop", env: "RESTARTS=2", order: Order{Action: Verify, Cluster: "home"}, wantErr: "journalctl -u controld.service"},
		{
			name: "failures long ago", env: "RESTARTS=2 AGE=500", order: Order{Action: Verify, Cluster: "home"},
			want: Installation{"home", "apt", "1", "", "v1"},
		},
		{name: "ssh fails", env: "SSH_ERROR=unknown", order: install, wantErr: "  | unknown\nssh must log in without a question"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			read := installFakes(t, max(tt.installed, "1"))
			for variable := range strings.FieldsSeq(tt.env) {
				name, value, _ := strings.Cut(variable, "=")
				t.Setenv(name, value)
			}
			tt.order.Host = "h"
			got, err := SSH{Warnings: t.Output()}.Run(t.Context(), tt.order)
			if got != tt.want || (err == nil) != (tt.wantErr == "") || err != nil && !strings.Contains(err.Error(), tt.wantErr) {
				t.Errorf("got %+v, %v; want %+v, %q", got, err, tt.want, tt.wantErr)
			}
			if calls := read("calls"); calls != tt.wantCalls {
				t.Errorf("the script ran %q, want %q", calls, tt.wantCalls)
			}
		})
	}
}

func TestNamesAreNeitherOptionsNorCommands(t *testing.T) {
	read := installFakes(t, "1")
	for _, bad := range []string{"-oProxyCommand=x", "a b", "a;x", "$(x)", "`x`", "a'", "a\nx", "a\n", "ssh://a", "fe80::1%x", "a/b"} {
		for _, o := range []Order{{Host: bad}, {Host: "h", Member: bad}, {Host: "h", Cluster: bad}, {Host: "h", Version: bad}} {
			if _, err := (SSH{}).Run(t.Context(), o); err == nil || read("ssh-arguments") != "" {
				t.Fatalf("%+v: %v, and ssh got %q", o, err, read("ssh-arguments"))
			}
		}
		if _, _, err := (SSH{User: bad}).command(Order{Host: "h"}); err == nil {
			t.Errorf("the user %q is accepted", bad)
		}
	}
	if _, err := (SSH{User: "pi"}).Run(t.Context(), Order{Action: Verify, Host: "fd00::1", Cluster: "home"}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"-a ", "-o StrictHostKeyChecking=yes", "-o ControlPath=none", "-l pi -- fd00::1 " + asRoot} {
		if got := read("ssh-arguments"); !strings.Contains(got, want) {
			t.Errorf("ssh got %q, want %q", got, want)
		}
	}
}

func TestScriptThatIsCutOffDoesNothing(t *testing.T) {
	read := installFakes(t, "1")
	args, input, err := SSH{}.command(Order{Action: Install, Host: "h", Cluster: "home", Version: "2"})
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "ssh", args...)
	cmd.Stdin = strings.NewReader(strings.TrimSuffix(input, "}\n"))
	if err := cmd.Run(); err == nil || read("calls") != "" {
		t.Errorf("%v, and the script ran %q", err, read("calls"))
	}
}

func TestAnswersAreNotTrusted(t *testing.T) {
	if f, err := parseInstallation("cluster=home\nmanager=apt\ninstalled=1'; reboot; '\nprogram=v1\n"); err == nil {
		t.Errorf("%+v is accepted", f)
	}
	var h head
	for range 3 {
		if _, err := h.Write(make([]byte, maxOutput-1)); err != nil {
			t.Fatal(err)
		}
	}
	if len(h.text) != maxOutput {
		t.Errorf("%d bytes are stored, want %d", len(h.text), maxOutput)
	}
}
