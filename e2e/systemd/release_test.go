package systemd

import (
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// getWherry is the one-line installation, with the script of the first release.
const getWherry = "cat /mnt/first/install.sh | sh"

const withoutApt = "mv /usr/bin/apt-get /usr/bin/apt-get.off"

// withDNF makes a host use dnf. rpm does not know Debian's packages. Its database and dnf's settings become those of Fedora.
const withDNF = withoutApt + `; mkdir -p /etc/rpm /etc/dnf/vars; echo '%_dbpath /var/lib/rpm' >/etc/rpm/macros.test
	echo 1 >/etc/dnf/vars/releasever; printf '[main]\nskip_if_unavailable=0\n' >/etc/dnf/dnf.conf; rpm -i /mnt/e2fsprogs.rpm`

// system is a way to install a release. Its scripts run on a host.
type system struct {
	name string
	// prepare makes the host one of this kind.
	prepare string
	// file is the pattern of the published package, and corrupt the message about a changed one.
	file, corrupt string
	// upgrade installs the newest published version, and foreign is its message about another key.
	upgrade, foreign string
	// back installs the first release from its files, in the current directory.
	back   string
	remove string
}

func systems() []system {
	return []system{{
		name:    "apt",
		prepare: "rm /etc/apt/sources.list /usr/bin/gpg",
		file:    "apt/pool/*_" + runtime.GOARCH + ".deb",
		corrupt: "Hash Sum mismatch",
		upgrade: "apt-get update --error-on=any; apt-get upgrade -y",
		foreign: "NO_PUBKEY",
		back:    "apt-get install -y --allow-downgrades ./wherry_*_" + runtime.GOARCH + ".deb",
		remove:  "apt-get purge -y wherry",
	}, {
		name:    "dnf",
		prepare: withDNF,
		file:    "rpm/*_" + runtime.GOARCH + ".rpm",
		corrupt: "checksum",
		upgrade: "dnf upgrade -y --refresh",
		foreign: "repomd.xml GPG signature verification error",
		back:    "dnf install -y ./wherry_*_" + runtime.GOARCH + ".rpm",
		remove:  "dnf remove -y wherry",
	}, {
		name:    "archive",
		prepare: withoutApt + "; rm /usr/bin/dnf /usr/bin/gpg",
		file:    "archive/*_" + runtime.GOARCH + ".tar.gz",
		corrupt: "does not match its signed checksum",
		upgrade: getWherry,
		foreign: "is not signed with the key in this script",
		back:    "tar -C /tmp -xf wherry_*_" + runtime.GOARCH + ".tar.gz; /tmp/wherry_*/install.sh install",
		remove:  "PURGE=1 /tmp/wherry_*/install.sh uninstall",
	}}
}

// TestRelease installs and upgrades the releases of scripts/test-releases.sh, from a repository on each host's loopback.
func TestRelease(t *testing.T) {
	releases := os.Getenv("WHERRY_RELEASES")
	if releases == "" {
		t.Skip("`make suite NAME=release` runs this test")
	}
	testkit.NeedsRoot(t)
	first := filepath.Join(releases, "first")
	t.Run("contents", func(t *testing.T) { checkContents(t, first) })
	for _, arch := range strings.Fields(cmp.Or(os.Getenv("ARCH"), "amd64 arm64")) {
		t.Run(arch, func(t *testing.T) {
			checkPackages(t, first, arch)
			checkSBOMs(t, first, arch)
		})
	}

	dir := t.TempDir()
	hosts := startHosts(t, dir, os.Getenv("WHERRY_HOST_ROOT"), len(systems()))
	shareReleases(t, releases, filepath.Join(dir, "share"))
	for i, s := range systems() {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			h := hosts[i]
			h.t = t
			h.booted()
			h.run(s.prepare + "; mkdir /srv/www; systemd-run --quiet /mnt/busybox httpd -f -p 127.0.0.1:8080 -h /srv/www")
			s.install(h)
			s.live(h)
		})
	}
}

// install installs the first release, after the host has refused forgeries.
func (s system) install(h host) {
	const absent = `[[ ! -e /usr/bin/noded && ! -e /usr/local/bin/noded ]]`
	const untouched = absent + ` && [[ -z $(find /etc -iname '*wherry*') ]]`
	h.publish("foreign")
	h.fails(getWherry, "is not signed with the key in this script")
	h.run(untouched)

	h.publish("first")
	h.fails("sh /mnt/next/install.sh", "offers 0.1.0 for this machine, and 0.1.1 or newer is needed") // a replay
	h.run(untouched)
	h.changeByte(s.file)
	h.fails(getWherry, s.corrupt)
	h.run(absent)

	h.publish("first")
	h.says("umask 077; curl -fsSL http://127.0.0.1:8080/install.sh | sh", "next: wherry cluster create")
	h.run(getWherry) // a repetition is harmless
	switch s.name {
	case "apt":
		// The key must not count for another repository.
		h.fails(`echo 'deb http://127.0.0.1:8080/apt stable main' >/tmp/other.list; mkdir /tmp/lists
			apt-get update -o Dir::Etc::SourceList=/tmp/other.list -o Dir::Etc::SourceParts=/dev/null -o Dir::State::Lists=/tmp/lists`,
			"NO_PUBKEY")
	case "dnf":
		h.says("rpm --checksig /mnt/first/repository/"+s.file, "digests signatures OK")
	}
}

// live starts a pod, which must survive forgeries, the upgrade, the way back and a new key. Then it removes Wherry.
func (s system) live(h host) {
	h.run("wherry cluster create")
	h.await("wherry image import /mnt/busybox.tar")
	h.await("wherry run first --dry-run=client -o yaml --image " + image +
		` -- sh -c "trap 'exit 0' TERM; sleep 1000000 & wait" | wherry apply -f -`)
	h.await("wherry wait --for=condition=Ready pod/first; pidof sleep")
	const identity = `wherry exec first -- true; pidof sleep
		wherry get pod first -o jsonpath='{.metadata.uid} {.status.containerStatuses[0].restartCount}'`
	pod := h.await(identity)
	runs := func(version string) {
		h.t.Helper()
		h.await(`v=` + version + `; wherry version | grep -x "Wherry Version: v$v"; wherry get --raw /version | grep -F "+wherry.$v\""
			[[ $(wherry get nodes -o jsonpath='{.items[0].status.nodeInfo.kubeletVersion}') == *+wherry.$v ]]`)
		if now := h.await(identity); now != pod {
			h.t.Fatalf("with %s, the pod's process, UID and restarts are %q, want %q", version, now, pod)
		}
	}
	runs("0.1.0")

	h.publish("foreign")
	h.fails(s.upgrade, s.foreign)
	h.publish("next")
	h.changeByte(s.file)
	h.fails(s.upgrade, s.corrupt)
	runs("0.1.0")

	h.publish("next")
	h.run(s.upgrade)
	runs("0.1.1")

	h.publish("first") // a replay; apt and dnf find nothing to do
	if s.name == "archive" {
		h.fails(s.upgrade, "0.1.1 or newer is needed")
	} else {
		h.run(s.upgrade)
	}
	runs("0.1.1")

	h.run("cd /mnt/first; " + s.back)
	runs("0.1.0")

	// After the script of a new key has run, the former key no longer counts.
	h.publish("foreign")
	h.run("sh /mnt/foreign/install.sh")
	runs("0.1.1")
	if s.name != "archive" {
		h.publish("next")
		h.fails(s.upgrade, s.foreign)
	}

	h.run(s.remove)
	h.await("! pidof sleep noded controld podshim && [[ ! -e /usr/bin/noded && ! -e /usr/local/bin/noded && ! -e /var/lib/wherry/noded ]]")
}

// publish replaces the files of the host's web server. Their time grows, because apt asks with If-Modified-Since.
func (h host) publish(release string) {
	h.t.Helper()
	h.run(`rm -rf /srv/www/*; cp -r /mnt/` + release + `/repository/* /srv/www; echo >>/srv/count
		find /srv/www -type f -exec touch -d "@$((1700000000 + $(wc -l </srv/count)))" {} +`)
	h.await("curl -fsS -o /dev/null http://127.0.0.1:8080/wherry.asc")
}

// changeByte changes one byte in the middle of a published file.
func (h host) changeByte(pattern string) {
	h.t.Helper()
	h.run(`file=$(echo /srv/www/` + pattern + `); at=$(($(stat -c %s $file) / 2))
		byte=$(od -An -tu1 -j $at -N 1 $file)
		printf "\\$(printf %o $((byte ^ 1)))" | dd of=$file bs=1 seek=$at conv=notrunc`)
}

// fails runs a script that must fail and print want.
func (h host) fails(script, want string) {
	h.t.Helper()
	out, err := h.try(script)
	if err == nil || !strings.Contains(out, want) {
		h.t.Fatalf("%s\nprints %s\nwant a failure with %q", script, out, want)
	}
	h.t.Logf("refused:\n%s", out)
}

// shareReleases writes the releases, a web server, an image, and an empty .rpm for the one dependency into dir.
func shareReleases(t *testing.T, releases, dir string) {
	busybox, err := testimage.Busybox()
	if err == nil {
		_, err = command(t, nil, "bash", "-ec", `mkdir -p "$0"; cp -r "$1"/{first,next,foreign} /bin/busybox "$0"
			echo '{name: e2fsprogs, arch: all, version: 1.0.0}' | "$NFPM" package -f - -p rpm -t "$0/e2fsprogs.rpm"`, dir, releases)
	}
	if err == nil {
		err = testimage.WriteFile(filepath.Join(dir, "busybox.tar"), testimage.WriteOCI, map[string]*testimage.Image{image: busybox})
	}
	if err != nil {
		t.Fatal(err)
	}
}

// checkContents checks the licences and notes of a release, and that its checksums omit no file.
func checkContents(t *testing.T, dist string) {
	if _, err := command(t, []string{"LC_ALL=C"}, "bash", "-ec", `cd "$0"
		diff <(cut -c67- SHA256SUMS) <(ls | grep -v -e ^SHA256SUMS -e ^repository)
		grep -q '^==== github.com/hashicorp/raft@' LICENSES.txt; grep -q 'GNU C Library' LICENSES.txt; [[ -s NOTES.md ]]
		grep -q '  wherry-api_.*\.tar\.gz$' SHA256SUMS
		for archive in wherry-cli_*.tar.gz; do [[ ! -e $archive || -s wherry_$(basename ${archive#*_} .tar.gz).cdx.json ]]; done
		if grep -rlI 'PRIVATE KEY BLOCK' .; then exit 1; fi`, dist); err != nil {
		t.Error(err)
	}
}

// checkPackages checks that the packages of an architecture have the version, and that both repositories list them.
func checkPackages(t *testing.T, dist, arch string) {
	if _, err := command(t, nil, "bash", "-exc", `cd "$0"; machine=$(sed 's/amd64/x86_64/; s/arm64/aarch64/' <<<$1)
		[[ $(dpkg-deb --show --showformat '${Version} ${Architecture}' wherry_0.1.0_$1.deb) == "0.1.0 $1" ]]
		[[ $(rpm --query --queryformat '%{VERSION} %{ARCH}' --package wherry_0.1.0_$1.rpm) == "0.1.0 $machine" ]]
		[[ $(grep ^Filename: repository/apt/dists/stable/main/binary-$1/Packages) == "Filename: pool/wherry_0.1.0_$1.deb" ]]
		grep -q " main/binary-$1/Packages$" repository/apt/dists/stable/InRelease
		zgrep -qF wherry_0.1.0_$1.rpm repository/rpm/repodata/*-primary.xml.gz
		[[ -s repository/archive/wherry_0.1.0_linux_$1.tar.gz ]]`, dist, arch); err != nil {
		t.Error(err)
	}
}

// checkSBOMs checks the version and one dependency in the SBOM of each program.
func checkSBOMs(t *testing.T, dist, arch string) {
	type component struct{ Name, Version string }
	for program, dependency := range map[string]string{
		"controld": "github.com/hashicorp/raft", "noded": "github.com/google/nftables", "wherry": "k8s.io/kubectl",
		"ingressd": "std", "podshim": "std", "podrun": "glibc",
	} {
		var sbom struct {
			Metadata   struct{ Component component }
			Components []component
		}
		data, err := os.ReadFile(filepath.Join(dist, program+"_0.1.0_linux_"+arch+".cdx.json"))
		if err == nil {
			err = json.Unmarshal(data, &sbom)
		}
		if err != nil {
			t.Fatal(err)
		}
		listed := slices.ContainsFunc(sbom.Components, func(c component) bool { return c.Name == dependency && c.Version != "" })
		if slices.ContainsFunc(sbom.Components, func(c component) bool { return strings.HasPrefix(c.Name, ".") }) {
			t.Errorf("the SBOM of %s names a directory instead of a module: %+v", program, sbom)
		}
		if !listed || sbom.Metadata.Component.Version != "v0.1.0" {
			t.Errorf("the SBOM of %s is %+v, want version v0.1.0 and %s", program, sbom, dependency)
		}
	}
}
