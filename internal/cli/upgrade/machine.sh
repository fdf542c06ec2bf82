# shellcheck shell=sh disable=SC2154
# Runs as root on one machine. `wherry cluster upgrade --install` sets these variables:
#   action    inspect, install or verify
#   member    the ID of the member that must be here, or nothing for a node
#   cluster   the ID of the cluster whose node must be here
#   version   the package's version, for install
# Results go to standard output as KEY=VALUE, and messages to standard error.
set -eu
export LC_ALL=C DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
# A lost connection must not interrupt the package manager.
trap '' HUP

fail() {
	echo "$*" >&2
	exit 1
}

# field DAEMON FILE KEY prints a string of a JSON file in a daemon's data directory.
field() {
	dir=$(sed -nE "s/^data-dir:[[:space:]]*[\"']?(\/[^\"'#]*[^\"'#[:space:]]).*/\1/p" "/etc/wherry/$1.yaml" 2>/dev/null) || true
	sed -nE "s/.*\"$3\": *\"([^\"]*)\".*/\1/p" "${dir:-/var/lib/wherry/$1}/$2" 2>/dev/null || true
}

# A node chooses its name and its address, so the connection may have reached any host.
identify() {
	if [ -n "$member" ]; then
		[ "$(field controld member/member.json id)" = "$member" ] || fail "this host is not the member $member"
		cluster=$(field controld member/member.json clusterID)
	elif [ -z "$cluster" ] || [ "$(field noded cluster.json cluster)" != "$cluster" ]; then
		fail "this host is not a node of the cluster"
	fi
}

find_manager() {
	if dpkg-query --show --showformat '${Status}' wherry 2>/dev/null | grep -qvE 'not-installed|config-files'; then
		manager=apt
	elif command -v dnf >/dev/null && rpm --quiet --query wherry; then
		manager=dnf
	else
		fail "neither apt nor dnf has installed Wherry here: upgrade this machine with your copy of install.sh, and leave it out with --skip"
	fi
}

apt_installed() { dpkg-query --show --showformat '${Version}' wherry; }
dnf_installed() { rpm --query --queryformat '%{VERSION}' wherry; }

apt_offered() {
	apt-get -qq update >&2 || echo "continuing without the repositories that failed" >&2
	apt-cache policy wherry | awk '$1 == "Candidate:" { print $2 }'
}

dnf_offered() {
	upgrade=$(dnf -qy --refresh repoquery --upgrades --latest-limit 1 --queryformat '%{version}\n' wherry) || return
	echo "${upgrade:-$(dnf_installed)}" | head -n 1
}

# The manual recommends a hold against general upgrades, and apt removes the hold when it installs.
apt_install() {
	held=$(apt-mark showhold wherry)
	code=0
	apt-get install -y --only-upgrade --no-remove --no-install-recommends --allow-change-held-packages \
		-o DPkg::Lock::Timeout=300 "wherry=$version" || code=$?
	[ -z "$held" ] || apt-mark hold wherry || code=$?
	return $code
}

dnf_install() { dnf upgrade -y --setopt=install_weak_deps=0 "wherry-$version"; }

install_package() {
	before=$("${manager}_installed")
	log=$(mktemp)
	trap 'rm -f "$log"' EXIT
	"${manager}_install" >"$log" 2>&1 || fail "$(tail -n 15 "$log")"
	# An earlier attempt may have ended before the restart.
	[ "$before" != "$version" ] || timeout 240 systemctl try-restart controld.service noded.service
}

# The API does not show a daemon that keeps failing, since systemd restarts it at once.
verify() {
	for unit in controld.service noded.service; do
		systemctl --quiet is-enabled $unit || continue
		systemctl --quiet is-active $unit || fail "$unit does not run; see: journalctl -u $unit"
		started=$(systemctl show --value -p ActiveEnterTimestampMonotonic $unit)
		age=$(($(cut -d. -f1 /proc/uptime) - started / 1000000))
		if [ "$(systemctl show --value -p NRestarts $unit)" != 0 ] && [ $age -lt 120 ]; then
			fail "$unit has failed, and has not run for two minutes since; see: journalctl -u $unit"
		fi
	done
}

main() {
	identify
	find_manager
	offered=
	case $action in
	inspect) offered=$("${manager}_offered") ;;
	install) install_package ;;
	verify) verify ;;
	esac
	program=$(/usr/bin/noded --version)
	printf '%s\n' "cluster=$cluster" "manager=$manager" "installed=$("${manager}_installed")" "offered=$offered" "program=${program##* }"
}

# The commands must not read the rest of the script.
main </dev/null
