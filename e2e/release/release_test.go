// Package release tests the scripts of a release with tiny archives, and install.sh on a machine without apt
// and dnf. The suite `release` tests real releases on hosts with systemd.
package release

import (
	"errors"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testkit"
)

// project is a directory with the scripts of a release, a key, and a web server for its directory www.
type project struct {
	t   *testing.T
	dir string
	url string
}

// helpers are the shell functions of the tests' scripts.
const helpers = `
# [EXPIRY=2y] keygen NAME [PASSPHRASE] writes a secret key to NAME.key.
keygen() (
	export GNUPGHOME=$(mktemp -d)
	trap 'gpgconf --kill gpg-agent; rm -rf "$GNUPGHOME"' EXIT
	set -- "$1" --batch --quiet --pinentry-mode loopback --passphrase "${2:-}"
	gpg "${@:2}" --quick-generate-key "$1@example.test" ed25519 sign "${EXPIRY:-never}"
	gpg "${@:2}" --armor --export-secret-keys >"$1.key"
)

# publish VERSION KEY publishes an archive whose installation writes its version to the file installed.
publish() {
	local name=wherry_$1_linux_$GOARCH
	rm -rf dist www
	mkdir -p dist "$name"
	echo "echo $1 >'$PWD/installed'" >"$name/install.sh"
	tar -czf "dist/$name.tar.gz" "$name"
	VERSION=$1 WHERRY_SIGNING_KEY=$(<"$2.key") scripts/release.sh dist installer checksums archive
	mv dist/repository www
}

# machine creates the directory bin, with the programs of a machine that has neither apt nor dnf.
machine() {
	mkdir bin
	for p in base64 bash chmod curl gpgv grep gzip head mktemp rm sed sh sha256sum sort tar tr uname; do ln -s "$(command -v $p)" bin; done
	program bin/id 0
}

# program FILE TEXT writes a program that prints a text.
program() { printf '#!/bin/sh\necho %s\n' "$2" | install -D /dev/stdin "$1"; }

# get runs the script on standard input on that machine.
get() { env -i PATH="$PWD/bin" HOME="$PWD" PREFIX="$PWD/prefix" sh; }
`

func newProject(t *testing.T) project {
	t.Parallel()
	dir := t.TempDir()
	server := httptest.NewServer(http.FileServer(http.Dir(filepath.Join(dir, "www"))))
	t.Cleanup(server.Close)
	// Go's cache of test results notices a change only in the files that the test's own process opens.
	for _, name := range []string{".gitattributes", "go.mod", "docs/reference/packages.md", "packaging/get.sh", "scripts/release.sh",
		"scripts/version.sh"} {
		copyFile(t, filepath.Join("../..", name), filepath.Join(dir, name))
	}
	p := project{t: t, dir: dir, url: server.URL}
	p.run("keygen project")
	return p
}

// copyFile copies a file with its permissions, and creates its directory.
func copyFile(t *testing.T, from, to string) {
	t.Helper()
	info, err := os.Stat(from)
	if err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(from)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o755), os.WriteFile(to, content, info.Mode())); err != nil {
		t.Fatal(err)
	}
}

// try runs a bash script in the project's directory.
func (p project) try(script string) (string, error) {
	cmd := exec.CommandContext(p.t.Context(), "bash", "-euo", "pipefail", "-c", helpers+script)
	cmd.Dir = p.dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + p.dir, "GOARCH=" + runtime.GOARCH, "RELEASE_URL=" + p.url}
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// run runs a script that must succeed.
func (p project) run(script string) string {
	p.t.Helper()
	out, err := p.try(script)
	if err != nil {
		p.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// refuses runs a script that must fail with a message that contains want, and must install nothing.
func (p project) refuses(script, want string) {
	p.t.Helper()
	if out, err := p.try(script); err == nil || !strings.Contains(out, want) {
		p.t.Errorf("%s: %v\n%s\nwant a failure with %q", script, err, out, want)
	}
	if _, err := os.Stat(filepath.Join(p.dir, "installed")); !errors.Is(err, fs.ErrNotExist) {
		p.t.Errorf("%s: the file installed exists (%v)", script, err)
	}
}

// prepare publishes 0.2.0, and keeps its install.sh.
const prepare = "machine; publish 0.2.0 project; cp www/install.sh .\n"

func TestInstallsItsOwnAndNewerVersions(t *testing.T) {
	p := newProject(t)
	got := p.run(prepare + `program prefix/bin/noded 'noded version v0.2.0-rc1'
		get <install.sh 2>/dev/null; cat installed
		publish 0.10.0-rc1 project; get <install.sh 2>/dev/null; cat installed`)
	if want := "0.2.0\n0.10.0-rc1"; got != want {
		t.Errorf("installed %q, want %q", got, want)
	}
}

func TestInstallRefuses(t *testing.T) {
	const unsigned = "is not signed with the key in this script"
	for _, c := range []struct{ name, change, want string }{
		{"changed archive", "printf X | dd of=$(echo www/archive/*.gz) bs=1 seek=4 conv=notrunc", "does not match its signed checksum"},
		{"partial archive", "truncate -s -1 www/archive/*.gz", "does not match its signed checksum"},
		{"missing archive", "rm www/archive/*.gz", "the download of wherry_0.2.0_linux_"},
		{"changed checksums", "cd www/archive; echo >>$(echo *.gz); sha256sum *.gz >SHA256SUMS; cd ../..", unsigned},
		{"missing signature", "rm www/archive/SHA256SUMS.asc", unsigned},
		{"empty signature", ": >www/archive/SHA256SUMS.asc", unsigned},
		{"another key", "keygen stranger; publish 0.2.0 stranger", unsigned},
		{"replayed release", "publish 0.1.0 project", "offers 0.1.0 for this machine, and 0.2.0 or newer is needed"},
		{"replayed candidate", "publish 0.2.0-rc1 project", "offers 0.2.0-rc1 for this machine"},
		{"downgrade", "program prefix/bin/noded 'noded version v0.3.0'", "0.3.0 or newer is needed"},
		{"another architecture", "GOARCH=riscv64 publish 0.2.0 project", "offers no version for this machine"},
		{"missing gpgv", "rm bin/gpgv", "gpgv is missing"},
		{"missing bash", "rm bin/bash", "bash is missing"},
		{"not root", "program bin/id 1000", "as root"},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newProject(t)
			p.run(prepare + c.change)
			p.refuses("get <install.sh", c.want)
		})
	}
}

// TestPartialScript cuts install.sh after each line, and after each byte of its end.
func TestPartialScript(t *testing.T) {
	p := newProject(t)
	p.run(prepare + `rm bin/uname; printf '#!/bin/sh\n: >ran\n' | install /dev/stdin bin/uname
		size=$(wc -c <install.sh)
		for n in $(grep -b '' install.sh | cut -d: -f1) $(seq $((size - 25)) $((size - 2))); do
			head -c $n install.sh | get 2>/dev/null || true
			[[ ! -e ran ]] || { echo "the first $n bytes run a command"; exit 1; }
		done
		get <install.sh || true
		[[ -e ran ]]`)
}

// TestEarlierVersion runs the commands with which the manual verifies a downloaded package.
func TestEarlierVersion(t *testing.T) {
	p := newProject(t)
	p.run(`sed -n '/^package=/,/sudo apt/p' docs/reference/packages.md >commands.sh
		for version in 0.1.0 0.1.1; do
			mkdir $version; echo genuine >$version/wherry_${version}_amd64.deb
			VERSION=$version WHERRY_SIGNING_KEY=$(<project.key) scripts/release.sh $version installer checksums
		done`)
	const verify = `; sudo() { : >../installed; }; . ../commands.sh`
	// The checksums of another release are signed too, but do not list the package.
	p.refuses("cd 0.1.1; echo forged >wherry_0.1.0_amd64.deb"+verify, "")
	p.refuses("cp -r 0.1.0 changed; cd changed; echo forged >wherry_0.1.0_amd64.deb"+verify, "")
	p.run("cd 0.1.0" + verify + "; [[ -e ../installed ]]")
}

func TestReleaseRefuses(t *testing.T) {
	p := newProject(t)
	p.run(`keygen second; keygen locked secret; printf '## 0.2.0\n- A change.\n' >CHANGELOG.md; publish 0.2.0 project`)
	const good = "export VERSION=v0.2.0 WHERRY_SIGNING_KEY=$(<project.key)\n"
	const check = "\nscripts/release.sh dist check"
	p.run(good + check)
	for _, c := range []struct{ change, want string }{
		{"VERSION=v0.2.0-7-g1a2b3c4d5e6f", "must be like 0.2.0"},
		{"VERSION=v0.0.0", "must be like 0.2.0"},
		{"VERSION=0.2.1", `no changes below "## 0.2.1"`},
		{"RELEASE_URL=http://example.test", "must be like https://"},
		{`RELEASE_URL="https://example.test/'"`, "must be like https://"},
		{"unset WHERRY_SIGNING_KEY", "WHERRY_SIGNING_KEY is empty"},
		{"WHERRY_SIGNING_KEY=text", "must be an ASCII-armoured secret"},
		{"WHERRY_SIGNING_KEY=$(<www/wherry.asc)", "exactly one secret key"},
		{"WHERRY_SIGNING_KEY=$(cat project.key second.key)", "exactly one secret key"},
		{"WHERRY_SIGNING_KEY=$(<locked.key)", "must have no passphrase"},
		{"EXPIRY=2y keygen mortal; WHERRY_SIGNING_KEY=$(<mortal.key)", "must never expire"},
		{"git init --quiet", "from a clean checkout"},
	} {
		p.refuses(good+c.change+check, c.want)
	}
}

func TestNotes(t *testing.T) {
	p := newProject(t)
	p.run(`mkdir dist; printf '%s\n' '# Changelog' '## Unreleased: next' '' '- new' '## 0.1.10' '- ten' '## 0.1.1: first' '' '### API' \
		'- [a](docs/a.md#b), [c](https://example.test/c), [d](#d)' '## 0.1.0' '- zero' >CHANGELOG.md`)
	for version, want := range map[string]string{
		"0.2.0": "- new",
		"0.1.1": "### API\n- [a](https://github.com/wherry-project/wherry/blob/v0.1.1/docs/a.md#b), [c](https://example.test/c), [d](#d)",
	} {
		got := p.run("VERSION=" + version + " WHERRY_SIGNING_KEY=$(<project.key) scripts/release.sh dist notes; cat dist/NOTES.md")
		if got != want {
			t.Errorf("the notes of %s are %q, want %q", version, got, want)
		}
	}
}

// TestVersionOfSourceArchive unpacks the archives inside the clone, whose version they must not take.
func TestVersionOfSourceArchive(t *testing.T) {
	p := newProject(t)
	_, err := os.Stat("../../.git")
	fromArchive := err != nil && !strings.Contains(p.run("cat scripts/version.sh"), "$Format:")
	testkit.Needs(t, !fromArchive, "these sources are from an archive, in which git has filled in scripts/version.sh")
	got := p.run(`git init --quiet; git config user.name test; git config user.email test@example.test
		export GIT_AUTHOR_DATE='1700000000 +0000' GIT_COMMITTER_DATE='1700000000 +0000'
		git add .gitattributes scripts; git commit --quiet -m first; git commit --quiet --allow-empty -m second
		unpack() { mkdir $1; git archive HEAD | tar -x -C $1; }
		unpack untagged; git tag v0.1.0; unpack tagged
		commit=$(git rev-parse HEAD)
		git commit --quiet --allow-empty -m third; unpack later; mkdir copy; cp -r scripts copy
		{
			for dir in untagged tagged later . copy; do $dir/scripts/version.sh; done
			tagged/scripts/version.sh commit; tagged/scripts/version.sh time
		} | sed -E "s/$commit/COMMIT/; s/-g[0-9a-f]{12}$/-gHASH/"`)
	if want := "v0.0.0-0-gHASH\nv0.1.0\nv0.1.0-1-gHASH\nv0.1.0-1-gHASH\nv0.0.0\nCOMMIT\n1700000000"; got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
