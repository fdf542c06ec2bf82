package systemd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// laxSSH is a configuration of ssh that accepts every host, and gives each the agent.
const laxSSH = `StrictHostKeyChecking no\nForwardAgent yes\nUser admin\nHost h1\nUser root\n`

// TestUpgradeOverSSH runs `wherry cluster upgrade --install` with real ssh, sudo, apt and dnf. h1 and h2 are members and
// nodes, h3 is only a member, and h4 is only a node, with dnf.
func TestUpgradeOverSSH(t *testing.T) {
	builds := os.Getenv("WHERRY_BUILDS")
	if builds == "" {
		t.Skip("`make suite NAME=install` runs this test")
	}
	testkit.NeedsRoot(t)
	dir := t.TempDir()
	hosts := startHosts(t, dir, os.Getenv("WHERRY_HOST_ROOT"), 4)
	h1, h2, h3, h4 := hosts[0], hosts[1], hosts[2], hosts[3]
	shareBuilds(t, builds, filepath.Join(dir, "share"))
	h1.booted()
	h1.run(`ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519; cp ~/.ssh/id_ed25519.pub /mnt/key; printf '` + laxSSH + `' >~/.ssh/config`)
	for _, h := range hosts {
		h.booted()
		h.run(`rm /etc/ssh/ssh_host_*; ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key; systemctl restart ssh
			useradd -m admin; echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin
			for home in ~root ~admin; do install -D -m 644 /mnt/key $home/.ssh/authorized_keys; done`)
	}
	for _, h := range hosts[:3] {
		h.run("apt-get install -y /mnt/0.1.0/*.deb; echo 'deb [trusted=yes] file:/mnt/0.1.1 ./' >/etc/apt/sources.list")
	}
	h4.run(withDNF + `; rpm -i /mnt/0.1.0/*.rpm; mkdir -p /etc/yum.repos.d
		printf '[wherry]\nname=Wherry\nbaseurl=file:///mnt/0.1.1\ngpgcheck=0\n' >/etc/yum.repos.d/wherry.repo`)
	const install = "wherry cluster upgrade --install "
	trust := func(h host) {
		h1.run("echo " + h.name + " " + h.run("cut -d' ' -f1,2 /etc/ssh/ssh_host_ed25519_key.pub") + " >>~/.ssh/known_hosts")
	}
	have := func(want string) {
		t.Helper()
		var got []string
		for _, h := range hosts {
			query := "dpkg-query --show --showformat '${Version}' "
			if h == h4 {
				query = "rpm --query --queryformat '%{VERSION}' "
			}
			got = append(got, h.run(query+"wherry"))
			h.run("[[ $(" + query + "bystander) == 0.1.0 ]]")
		}
		if strings.Join(got, " ") != want {
			t.Fatalf("the hosts have the versions %q, want %s", got, want)
		}
	}

	// One machine, whose API is away during its upgrade.
	h1.run("wherry cluster create")
	h1.await("wherry image import /mnt/busybox.tar")
	h1.await("wherry run first --dry-run=client -o yaml --image " + image + " -- sleep 1000000 | wherry apply -f -")
	pod := h1.await("wherry wait --for=condition=Ready pod/first >/dev/null; pidof sleep")
	h1.fails(install+"--yes", "Host key verification failed")
	trust(h1)
	h1.fails(install, "confirm the plan with --yes")
	have("0.1.0 0.1.0 0.1.0 0.1.0")
	h1.run("apt-mark hold wherry")
	t.Log(h1.says(install+"--yes", "no quorum while h1 restarts"))
	have("0.1.1 0.1.0 0.1.0 0.1.0")
	h1.says("apt-mark showhold", "wherry")

	// Three members and a node.
	h1.run("apt-get install -y --allow-downgrades --allow-change-held-packages /mnt/0.1.0/wherry*.deb")
	invite := func(role string) string {
		return h1.await("wherry cluster token create --print-join-command --role " + role + " 2>/dev/null")
	}
	h2.run(invite("control"))
	h3.run(invite("control") + " --control-only")
	h4.run("mkdir /etc/wherry; echo 'data-dir: /srv/noded' >/etc/wherry/noded.yaml; " + invite("node"))
	h1.await(`wherry cluster members | grep -cE ' Ready +(leader|follower)' | grep -x 3; wherry wait --for=condition=Ready nodes --all
		wherry cluster members | grep -E '^h1 .* leader' || { wherry cluster members transfer-leadership h1; false; }`)
	for _, h := range hosts[1:] {
		trust(h)
	}
	// The node's name leads to a known host that is no node.
	h1.run(`cp ~/.ssh/config /tmp/config; printf 'Host h4\nHostName h3\n' >>~/.ssh/config`)
	h1.fails(install+"--yes", "this host is not a node of the cluster")
	h1.run("cp /tmp/config ~/.ssh/config")
	have("0.1.0 0.1.0 0.1.0 0.1.0")

	h3.run("cp /etc/wherry/controld.yaml /tmp; echo 'log-level: broken' >>/etc/wherry/controld.yaml")
	h1.fails(install+"--yes --timeout 90s", "The upgrade stopped at h3, with 1 of 4 machines done")
	have("0.1.0 0.1.1 0.1.1 0.1.0")
	h1.fails(install+"--yes", "nothing was installed: the cluster is not healthy: member h3 does not answer")
	h3.run("cp /tmp/controld.yaml /etc/wherry; systemctl restart controld; systemctl reset-failed controld") // saves two minutes
	h1.await("wherry cluster members | grep -cE ' Ready +(leader|follower)' | grep -x 3")
	t.Log(h1.says(install+"--yes", "h4 is healthy on 0.1.1 (2 of 2)"))
	have("0.1.1 0.1.1 0.1.1 0.1.1")
	h1.says(install, "These machines run 0.1.1")
	if now := h1.run("pidof sleep"); now != pod {
		t.Errorf("the pods' processes were %s, and are %s", pod, now)
	}
}

// shareBuilds writes an image into dir, and for each build a repository with Wherry and another package, for apt and dnf.
func shareBuilds(t *testing.T, builds, dir string) {
	busybox, err := testimage.Busybox()
	if err == nil {
		_, err = command(t, nil, "bash", "-ec", `for version in 0.1.0 0.1.1; do
			COMPRESSION=none VERSION=v$version ../../scripts/package.sh "$1/$version" "$0/$version" deb rpm
			for format in deb rpm; do
				echo "{name: bystander, arch: all, version: $version, maintainer: nobody}" | "$NFPM" package -f - -p $format -t "$0/$version"
			done
			(cd "$0/$version" && apt-ftparchive packages . >Packages && createrepo_c .)
		done
		echo '{name: e2fsprogs, arch: all, version: 1.0.0}' | "$NFPM" package -f - -p rpm -t "$0/e2fsprogs.rpm"`, dir, builds)
	}
	if err == nil {
		err = testimage.WriteFile(filepath.Join(dir, "busybox.tar"), testimage.WriteOCI, map[string]*testimage.Image{image: busybox})
	}
	if err != nil {
		t.Fatal(err)
	}
}
