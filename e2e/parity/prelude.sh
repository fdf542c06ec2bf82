# shellcheck shell=bash
# This precedes each script of scenarios/. A script ends at the first command that fails.
set -euo pipefail
shopt -s inherit_errexit
umask 022
mkdir -p "/var/tmp/judge/$PROJECT"
cd "/var/tmp/judge/$PROJECT"
export PATH=$PWD/bin:$PATH LC_ALL=C PROBE=example.test/probe:1

# await CONDITION waits until a line of shell succeeds.
await() {
	local end=$((SECONDS + PATIENCE)) pause=1
	until eval "$1" >&2; do
		if ((SECONDS > end)); then
			echo "never: $1"
			exit 1
		fi
		sleep "0.$pause"
		pause=$((pause < 9 ? pause + 1 : 9))
	done
}

# code COMMAND… also prints the exit code.
code() { "$@" && echo "exit 0" || echo "exit $?"; }

# streams COMMAND… prints the exit code, the standard output, and whether there is any standard error.
streams() {
	code "$@" 2>stderr
	cat stderr >&2
	[[ ! -s stderr ]] || echo "with standard error"
}

# has PATTERN is grep -q, but reads all of its input.
has() { grep -E -- "$1" >/dev/null; }

# matching PATTERN prints the lines that match, or "none".
matching() { grep -E -- "$1" || echo none; }

# same A B compares two values that depend on the run.
same() { [[ ${1:?} == "${2:?}" ]] && echo same || echo different; }

# inside SERVICE SCRIPT runs a script in a container. The news of a journal's crash can arrive after its next start, and Compose then refuses
# for a moment, without running the script.
inside() {
	local end=$((SECONDS + PATIENCE)) status
	while :; do
		compose exec -T "$1" sh -c "$2" 2>refusal && status=0 || status=$?
		cat refusal >&2
		if [[ ! -e shared/$1 ]] || ((SECONDS > end)) || ! has "service \"$1\" is not running" <refusal; then
			return "$status"
		fi
		sleep 0.5
	done
}

# shows PATTERN COMMAND… repeats a command until it succeeds with a line that matches, and prints the whole of that output.
shows() {
	await "$(printf '%q ' "${@:2}") >shown && has '$1' <shown"
	cat shown
}

# reports COUNT waits for so many probes, and keeps their reports for saw and named.
reports() {
	await "compose logs | tr -d '\r' | sed -E 's/(-[0-9]+)? +\| / /' >reports; [[ \$(grep -c ' ready$' reports) == $1 ]]"
}

# saw SERVICE TOPIC prints a part of the report of the service's first process.
saw() { sed -n "s,^$1 $2 ,,p" reports; }

# address HOST prints the address of a machine.
address() { awk -v host="$1" '$2 == host { print $1; exit }' /etc/hosts; }

# named replaces the addresses of machines and services by their names.
named() {
	touch reports
	sed -e "s/\b$(address n1)\b/<machine>/; s/\b$(address client)\b/<client>/" \
		-e "$(awk '$2 == "address" { print "s/\\b" $3 "\\b/<" $1 ">/" }' reports)"
}

# field SERVICE NAME… prints fields of `ps`.
field() {
	local rows name
	rows=$(compose ps -a --format json "$1")
	for name in "${@:2}"; do
		sed -En "s/.*\"$name\":(\"([^\"]*)\"|([0-9]+)).*/\2\3/p" <<<"$rows"
	done | xargs
}

# becomes SERVICE NAME VALUE waits for a value in `ps`.
becomes() { await "[[ \$(field $1 $2) == '$3' ]]"; }

# logged SERVICE PATTERN waits for a line of the log, and prints the log.
logged() {
	await "compose logs --no-log-prefix $1 &>log; has '$2' <log"
	cat log
}

# runs SERVICE COUNT waits until a service has started so often. The service runs the image's /bin/journal.
runs() {
	await "[[ -e shared/$1 && \$(wc -l <shared/$1) -ge $2 ]]"
	await "compose exec -T $1 true"
}

# kept SERVICE TOPIC compares the hostname or address of the last two starts of such a service.
kept() {
	local values
	mapfile -t values < <(grep -o "$2 [^ ]*" "shared/$1")
	same "${values[-2]}" "${values[-1]}"
}

# signal SERVICE NAME sends a signal to the first process. The sender may die with its container.
signal() { inside "$1" "kill -$2 1" >&2 || true; }
