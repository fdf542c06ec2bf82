package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestNewMemberOpensFirewalld(t *testing.T) {
	const both = "--add-port=6443/tcp --add-port=GRPC/tcp"
	for _, tt := range []struct {
		name, zone string
		stopped    bool
		prepare    func(*machine, *Options)
		opened     string
		warning    string
	}{
		{name: "the default zone", opened: both},
		{name: "the interface's zone", zone: "home", opened: "--zone=home " + both},
		{name: "firewalld is stopped", stopped: true, warning: "not running: run `firewall-cmd --add-port=6443/tcp"},
		{name: "a node", prepare: joining},
		{name: "skipped", prepare: func(_ *machine, o *Options) { o.Skip = append(o.Skip, "firewall") }},
		{
			name:    "a port has a rule",
			prepare: func(m *machine, _ *Options) { m.write("/etc/firewalld/zones/work.xml", `<port port="6443"/>`) },
			opened:  "--add-port=GRPC/tcp",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m := newMachine(t)
			unit := m.path("/etc/systemd/system/multi-user.target.wants/firewalld.service")
			must(t, errors.Join(os.MkdirAll(filepath.Dir(unit), 0o755), os.Symlink("unit", unit)))
			grpcPort := fmt.Sprint(m.settings(memberFile).GRPCPort)
			var got, want []string
			m.execute = func(ctx context.Context, stdin, program string, args ...string) (string, error) {
				switch {
				case program != "firewall-cmd":
					return m.simulate(ctx, stdin, program, args...)
				case tt.stopped:
					return "", errors.New("not running")
				case args[0] != "--get-zone-of-interface=eth0":
					got = append(got, strings.ReplaceAll(strings.Join(args, " "), grpcPort, "GRPC"))
				case tt.zone == "":
					return "", errors.New("no zone")
				}
				return tt.zone + "\n", nil
			}
			o := m.options()
			o.Skip = without(o.Skip, []string{"firewall"})
			if tt.prepare != nil {
				tt.prepare(m, &o)
			}
			must(t, m.run(o))
			if text := m.warnings.String(); !strings.Contains(text, tt.warning) || tt.warning == "" && text != "" {
				t.Errorf("the warnings are %q, want %q", text, tt.warning)
			}
			must(t, m.run(o)) // a repetition opens nothing
			if tt.opened != "" {
				want = []string{tt.opened, tt.opened + " --permanent"}
			}
			wantEqual(t, "the changes to firewalld", got, want)
			if tt.opened == "" {
				return
			}
			closed := strings.NewReplacer("--add", "--remove", "GRPC", grpcPort).Replace(tt.opened)
			wantEqual(t, "the purge", closePorts(m, true), fmt.Sprintf("--quiet %s\n--quiet --permanent %[1]s\n", closed))
			wantEqual(t, "a second purge", closePorts(m, true), "")
			must(t, m.run(o))
			wantEqual(t, "the changes after the member's return", got, slices.Concat(want, want))
			wantEqual(t, "the purge with firewalld stopped", closePorts(m, false), "offline --quiet "+closed+"\n")
		})
	}
}

// closePorts runs that step of the package's purge, and returns its calls to firewalld.
func closePorts(m *machine, running bool) string {
	m.t.Helper()
	const script = `. ../../packaging/host.sh
		running=$2
		firewall-cmd() { $running && echo "$@"; }
		firewall-offline-cmd() { echo offline "$@"; }
		close_ports "$1"`
	out, err := exec.CommandContext(m.t.Context(), "bash", "-ec", script, "bash", m.path(openedPorts), fmt.Sprint(running)).Output()
	must(m.t, err)
	return string(out)
}
