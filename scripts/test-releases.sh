#!/usr/bin/env bash
# Makes the releases that the suite `release` installs, from the last commit and with throw-away keys,
# and checks that two builds give equal bytes. The builds share Go's build cache.
#
# usage: scripts/test-releases.sh DIR
#
#   DIR/first    0.1.0, from a clone
#   DIR/again    0.1.0, from a source archive, which must know its version without git; with another umask and time zone
#   DIR/next     0.1.1, for this machine's architecture
#   DIR/foreign  the same, signed with another key
# With ARCH, the first two are made only for that architecture.
set -euo pipefail
shopt -s inherit_errexit
out=$(realpath -m "${1:?usage: scripts/test-releases.sh DIR}")
cd "$(dirname "$0")/.."
unset MAKEFLAGS VERSION
export RELEASE_URL=http://127.0.0.1:8080
work=$(mktemp -d)
export GNUPGHOME=$work/gnupg
trap 'gpgconf --kill gpg-agent; rm -rf "$work"' EXIT
mkdir -m 700 "$GNUPGHOME"
rm -rf "$out"/{first,again,next,foreign}
mkdir -p "$out"

# new_key NAME prints a new secret key.
new_key() {
	gpg --batch --quiet --passphrase '' --quick-generate-key "$1@example.test" rsa4096 sign never
	gpg --armor --export-secret-keys "$1@example.test"
}

# release SOURCES NAME MAKE-ARGUMENT…
release() {
	WHERRY_SIGNING_KEY=$key make -C "$1" release "${@:3}"
	mv "$1/dist" "$out/$2"
}

key=$(new_key project)
other=$(new_key stranger)
clone=$work/clone archive=$work/another/place
git init --quiet "$clone"
git -C "$clone" fetch --quiet --no-tags --depth 1 "$PWD" HEAD
git -C "$clone" checkout --quiet FETCH_HEAD
release "$clone" first VERSION=0.1.0 ${ARCH:+"ARCH=$ARCH"}

git -C "$clone" -c tag.gpgSign=false tag v0.1.0
mkdir -p "$archive"
git -C "$clone" archive v0.1.0 | tar -x -C "$archive"
(umask 077 && TZ=JST-9 release "$archive" again ${ARCH:+"ARCH=$ARCH"})

# The signature is a part of the packages in repository/rpm, and so of the checksums in repodata.
diff --recursive --brief --exclude SHA256SUMS.asc --exclude InRelease --exclude rpm "$out/first" "$out/again"
for package in "$out"/{first,again}/repository/rpm/*.rpm; do
	cp "$package" "$work/unsigned.rpm"
	rpmsign --delsign "$work/unsigned.rpm" >/dev/null
	cp "$out/first/${package##*/}" "$work/built.rpm"
	rpmsign --delsign "$work/built.rpm" >/dev/null
	cmp "$work/unsigned.rpm" "$work/built.rpm"
done
echo "equal bytes, signatures aside: $(find "$out/first" -type f | wc -l) files"

printf '\n## 0.1.1\n\n- A later version.\n' >>"$archive/CHANGELOG.md"
export SOURCE_DATE_EPOCH=$(($(scripts/version.sh time) + 1))
release "$archive" next VERSION=v0.1.1 ARCH="$(go env GOHOSTARCH)"

cp -r "$out/next" "$out/foreign"
WHERRY_SIGNING_KEY=$other VERSION=0.1.1 scripts/release.sh "$out/foreign" installer checksums archive apt rpm
