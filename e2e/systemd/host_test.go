// Package systemd tests the package on hosts with a real systemd and apt, which hosts.sh runs
// under systemd-nspawn.
package systemd

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit"
)

// patience limits each command and each wait.
const patience = 5 * time.Minute

// host is a machine of hosts.sh. It sees the directory share, beside its root, as /mnt.
type host struct {
	t         *testing.T
	dir, name string
}

// startHosts starts hosts in dir until the test ends. It does not wait for them.
func startHosts(t *testing.T, dir, root string, count int) (hosts []host) {
	var out bytes.Buffer
	cmd := exec.Command("./hosts.sh", "up", dir, root, strconv.Itoa(count)) //nolint:noctx // it must clean up, not be killed
	cmd.Stdout, cmd.Stderr = &out, &out
	alive, err := cmd.StdinPipe() // closed also if this process is killed
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	for i := range count {
		hosts = append(hosts, host{t, dir, fmt.Sprintf("h%d", i+1)})
	}
	t.Cleanup(func() {
		for _, h := range hosts {
			if t.Failed() {
				console, _ := os.ReadFile(filepath.Join(dir, "share", h.name+".log"))
				journal, _ := h.try("journalctl --no-pager -n 40 -u controld -u noded")
				t.Logf("%s:\n%s%s", h.name, console, journal)
			}
		}
		alive.Close()
		if err := cmd.Wait(); err != nil || t.Failed() && out.Len() > 0 {
			t.Errorf("hosts.sh: %v\n%s", err, &out)
		}
	})
	return hosts
}

// command runs a program of this machine, and returns its output.
func command(t *testing.T, env []string, name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env, cmd.WaitDelay = append(os.Environ(), env...), time.Minute
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%v: %w\n%s", cmd.Args, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

// try runs a bash script on the host.
func (h host) try(script string) (string, error) {
	return command(h.t, nil, "./hosts.sh", "exec", h.dir, h.name, "bash", "-ec", script)
}

// run runs a script that must succeed.
func (h host) run(script string) string {
	h.t.Helper()
	out, err := h.try(script)
	if err != nil {
		h.t.Fatal(err)
	}
	return out
}

// await repeats a script until it succeeds, and returns its output.
func (h host) await(script string) (out string) {
	h.t.Helper()
	testkit.Eventually(h.t, patience, func() (err error) {
		if out, err = h.try(script); err != nil {
			time.Sleep(200 * time.Millisecond)
		}
		return err
	})
	return out
}

// booted waits until systemd has started all units, whether or not one has failed.
func (h host) booted() {
	h.t.Helper()
	h.await("systemctl is-system-running | grep -E 'running|degraded'")
}

// reboot returns when noded runs again.
func (h host) reboot() {
	h.t.Helper()
	h.run("touch /run/former-boot")
	_, _ = h.try("systemctl reboot") // may be killed by the reboot
	h.await("[[ ! -e /run/former-boot ]]; systemctl is-active noded")
}

// state lists the host's links, addresses, routes, rules, mounts, cgroups, units, processes and
// files. It omits the records of apt, dpkg and systemd, and the user's cache of the API.
func (h host) state() []string {
	h.t.Helper()
	// find fails if a directory vanishes meanwhile.
	return strings.Split(h.await(`
ls /sys/class/net
ip -o -4 address | awk '{ print "address", $2, $4 }'
ip -4 route show table all; ip -6 route; ip rule; ip -6 rule; ip neighbour show nud permanent; ip netns
nft list ruleset
findmnt -rno TARGET | grep -v ^/run/credentials/ | sed 's/^/mount /'
find /sys/fs/cgroup -type d -regextype egrep -regex '.*(wherry|noded|controld|pod).*'
systemctl list-units --all --plain --no-legend 'wherry*' 'noded*' 'controld*' | cut -d' ' -f1
cat /proc/[0-9]*/comm 2>/dev/null | grep -xE 'controld|noded|podshim|sleep' || true
find /run -regextype egrep -regex '.*(wherry|noded|controld).*'
omit='/root/.kube|/var/(cache|lib/(apt|dpkg|systemd|needrestart)|log/(apt|dpkg.log|journal|.tmp))'
find / /data -xdev -regextype egrep -regex "$omit" -prune -o -print
`), "\n")
}

// isAsBefore checks that the host's state is as before, except for the new paths in retained, with their parents and contents.
func (h host) isAsBefore(before []string, retained ...string) {
	h.t.Helper()
	testkit.Eventually(h.t, patience, func() error { // systemd unloads units in the background
		count := map[string]int{}
		for _, line := range before {
			count[line]--
		}
		for _, line := range h.state() {
			count[line]++
		}
		var changes []string
		for line, n := range count {
			allowed := func(path string) bool {
				return strings.HasPrefix(line+"/", path+"/") || strings.HasPrefix(path, line+"/")
			}
			if n < 0 || n > 0 && !slices.ContainsFunc(retained, allowed) {
				changes = append(changes, fmt.Sprintf("%+d %s", n, line))
			}
		}
		slices.Sort(changes)
		if len(changes) > 0 {
			return fmt.Errorf("%s has changed:\n%s", h.name, strings.Join(changes, "\n"))
		}
		return nil
	})
}
