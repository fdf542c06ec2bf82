#!/usr/bin/env bash
# Prints a program's man page, or a daemon's settings as a file of comments. Both are made
# from --help, so the programs need no code for them.
#
# usage: scripts/manual.sh page|settings PROGRAM
set -euo pipefail
program=${2:?usage: scripts/manual.sh page|settings PROGRAM}
name=$(basename "$program")

# The help must not depend on this machine or on its user. Without garbage collection, wherry starts faster.
help() { env -i HOME='~' GOGC=off "$program" "$@" --help; }

# commands HEADING prints the commands that a help text lists below a heading.
commands() { awk -v heading="$1" '$0 == heading { on = 1; next } !NF { on = 0 } on && $1 !~ /^(help|completion)$/ { print $1 }'; }

# roff converts a help text of cobra or kubectl.
roff() {
	sed -e 's/\\/\\e/g' -e 's/-/\\-/g' | awk '
		function item(head) { print ".TP"; print "\\fB" head "\\fR" }
		/^Use ".*" for / { next }
		/^[A-Z][^.]*:$/ && length($0) < 50 {
			if (literal) print ".fi"
			part = $0
			literal = part ~ /^(Usage|Examples|Aliases):/
			if (part != "Global Flags:") print ".PP\n\\fI" part "\\fR"
			if (literal) print ".nf"
			next
		}
		part == "Global Flags:" { next }
		literal { print "\\&" $0; next }
		!NF { if (part == "") print ".PP"; next }
		part != "" && /^ / {
			sub(/^ +/, "")
			if (match($0, /  +/)) { item(substr($0, 1, RSTART - 1)); $0 = substr($0, RSTART + RLENGTH) }
			else if (/:$/) { item(substr($0, 1, length($0) - 1)); next }
		}
		{ sub(/^[ \t]+/, ""); print "\\&" $0 }
		END { if (literal) print ".fi" }'
}

# describe COMMAND… prints the sections of a command and of its subcommands.
describe() {
	local text sub
	text=$(help "$@")
	echo ".SS \"$name ${*//-/\\-}\""
	roff <<<"$text"
	for sub in $(commands 'Available Commands:' <<<"$text"); do
		describe "$@" "$sub"
	done
}

page() {
	local text sub section=8 heading='Available Commands:' summary
	case $name in
	controld) summary='the control plane of a Wherry cluster' ;;
	noded) summary='run the pods of a machine in a Wherry cluster' ;;
	wherry) summary='control a Wherry cluster' section=1 heading="Wherry's Own Commands:" ;;
	esac
	text=$(help)
	printf '%s\n' ".TH ${name^^} $section \"$(date -u -d "@${SOURCE_DATE_EPOCH:-0}" +%F)\" Wherry" .nh '.ad l' \
		'.SH NAME' "$name \\- $summary" '.SH DESCRIPTION'
	roff <<<"$text"
	echo '.SH COMMANDS'
	[[ $name != wherry ]] || printf '%s\n' 'The commands that are not described here are those of kubectl: see \fBwherry COMMAND \-\-help\fR.'
	for sub in $(commands "$heading" <<<"$text"); do
		describe "$sub"
	done
	[[ $name == wherry ]] || printf '%s\n' '.SH FILES' .TP "/etc/wherry/$name.yaml" 'The settings.' \
		.TP "/usr/share/wherry/$name.yaml" 'All settings with their defaults, to copy from.'
	printf '%s\n' '.SH SEE ALSO' 'wherry(1), controld(8), noded(8), https://github.com/wherry\-project/wherry'
}

settings() {
	echo "# The settings of $name, with their defaults. This file is not read: copy the lines that you want"
	echo "# to change to /etc/wherry/$name.yaml, remove their #, and restart the daemon:"
	echo "#   systemctl daemon-reload && systemctl restart $name"
	help | awk '
		/^Flags:$/ { on = 1 }
		on && $1 ~ /^--/ && $1 != "--config" {
			key = substr($1, 3)
			type = $0 ~ /^ +--[^ ]+ [^ ]/ ? $2 : "bool"
			value = type == "string" ? "\"\"" : type ~ /^(strings|stringArray)$/ ? "[]" : type == "stringToString" ? "{}" : \
				type == "bool" ? "false" : type == "duration" ? "0s" : "0"
			sub(/^ +--[^ ]+( [^ ]+)?  +/, "")
			if (match($0, / \(default [^()]*\)$/)) {
				value = substr($0, RSTART + 10, RLENGTH - 11)
				$0 = substr($0, 1, RSTART - 1)
			}
			line = "\n#"
			for (i = 1; i <= NF; i++) {
				if (length(line $i) > 100) { print line; line = "#" }
				line = line " " $i
			}
			print line "\n#" key ": " value
		}'
	[[ $name != noded ]] || printf '%s\n' '' '# access to image registries, by host[:port]; see docs/reference/images.md' '#registries: {}'
}

case $1 in
page | settings) "$1" ;;
*) exit 2 ;;
esac
