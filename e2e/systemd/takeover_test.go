package systemd

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/wherry-project/wherry/internal/testkit"
)

// TestMembersStandby sets up a voter and a standby with `wherry cluster join`, takes over, and brings the former voter back
// with the commands that the messages name. A small third member follows.
func TestMembersStandby(t *testing.T) {
	if os.Getenv("WHERRY_MEMBERS") == "" {
		t.Skip("slow: `make suite NAME=members` runs it")
	}
	testkit.NeedsRoot(t)
	dir := t.TempDir()
	hosts := startHosts(t, dir, os.Getenv("WHERRY_HOST_ROOT"), 3)
	h1, h2, h3 := hosts[0], hosts[1], hosts[2]
	sharePrograms(t, filepath.Join(dir, "share"))
	for _, h := range hosts {
		h.install()
	}
	const invite = "wherry cluster token create --role control --print-join-command 2>/dev/null"
	h1.says("wherry cluster create --label disk=ssd --api-address 10.97.0.100", "node h1 is Ready")
	standby := h1.await(invite + " --standby")
	h2.says(standby, "node h2 is Ready")
	h2.says(standby, "node h2 is Ready")
	h3.refuses(standby, "exactly two members")
	h1.await("wherry image import /mnt/busybox.tar --node h1; wherry apply -f /mnt/diary.yaml")
	h1.await("wherry exec diary -- grep precious /data/starts")
	h2.await("cd /var/lib/wherry/controld/member; grep peers member.json; cat last-contact")
	h2.says("sed 's/name: data}$/name: other}/; s/{accessModes/{storageClassName: replicated, accessModes/' /mnt/diary.yaml | "+
		"wherry apply --dry-run=server -f -", "fewer than three voters")
	h2.refuses("wherry cluster takeover --yes", "the voter answers")

	// At power-off, controld must outlast a slow noded. At boot, noded must not wait for controld.
	h1.run(`mkdir /run/systemd/system/noded.service.d /etc/systemd/system/controld.service.d
		printf '[Service]\nExecStopPost=sh -c "sleep 1; systemctl is-active controld >/controld-state"\n' \
			>/run/systemd/system/noded.service.d/slow.conf
		printf '[Service]\nExecStartPre=sh -c "until systemctl is-active noded; do sleep 0.2; done"\n' \
			>/etc/systemd/system/controld.service.d/slow.conf
		systemctl daemon-reload`)
	h1.reboot()
	h1.await("[[ $(wherry exec diary -- grep -c precious /data/starts) -ge 2 ]]")
	h1.run("grep -x active /controld-state; rm -r /etc/systemd/system/controld.service.d; systemctl daemon-reload")

	// The voter's daemons stop, and its pod keeps running.
	const podRuns = "grep -qszx '10\\{6\\}' /proc/[0-9]*/cmdline" // the argument of its sleep
	h1.run("systemctl stop noded controld; " + podRuns)
	pid := h2.run("systemctl show -P MainPID controld")
	h2.says("wherry cluster takeover --yes", "the API answers")
	h2.says("systemctl is-active controld; systemctl show -P MainPID controld", "active\n"+pid)
	h2.await("ip address | grep 10.97.0.100")
	h2.await("wherry status | grep 'the standby took over'")
	h1.run("systemctl start --no-block controld noded")
	advice := h1.await("journalctl -u controld -o cat | grep -m1 '^controld: .*the standby has taken the cluster over'")
	h1.await("systemctl is-failed controld") // no restart loop
	h1.await("! " + podRuns)

	commands := regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(advice, -1)
	if len(commands) != 2 {
		t.Fatalf("want a command for each machine in: %s", advice)
	}
	line := h2.await(commands[1][1] + " 2>/dev/null")
	h1.refuses(line, "has joined as a member that votes")
	h1.run(commands[0][1])
	h2.await("wherry get node h1 | grep NotReady") // a node is replaced only after its grace period
	h1.says(line, "node h1 is Ready")
	h1.run("ls -d /var/lib/wherry/controld/former-*/member/raft; [[ ! -e /etc/wherry/revoked-keys ]]")
	h2.await("wherry cluster members | grep -E '^h1 +Ready +standby'")
	h2.await("wherry apply -f /mnt/diary.yaml; [[ $(wherry exec diary -- grep -c precious /data/starts) -ge 3 ]]")

	h3.says(h2.await(invite)+" --control-only --lead last", "member h3 is running")
	h2.await("wherry cluster members promote h1")
	h2.await("wherry cluster members | grep -E '^h3 +Ready +follower,lead-last'; ! wherry cluster members | grep standby")
}
