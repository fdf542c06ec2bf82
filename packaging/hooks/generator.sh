# shellcheck shell=sh
# A systemd generator: it adapts the units to the directories in /etc/wherry/*.yaml, at boot
# and at each `systemctl daemon-reload`. The first argument is the directory for drop-ins.

# dropin DATA-DIR DIR… prints the settings that make a daemon wait for its directories.
dropin() {
	printf '[Unit]\nConditionPathExists=\nConditionPathExists=%s\n' "$1"
	for dir; do
		echo "RequiresMountsFor=\"$dir\" \"$(realpath -m "$dir")\""
	done
}

mkdir -p "$1/controld.service.d" "$1/noded.service.d"
{
	dropin "$(state_dir)"
	echo '[Service]'
	for file in "$(state_dir)/member" "$(setting controld admin-kubeconfig /)" "$(setting controld audit-log /)"; do
		dir=$(realpath -m "$(dirname "$file")")
		case $dir/ in /etc/* | /usr/*) echo "ReadWritePaths=\"-$dir\"" ;; esac
	done
} >"$1/controld.service.d/10-directories.conf"
{
	dropin "$(node_dir)" "$(setting noded log-dir /var/log/pods)" "$(setting noded kubelet-dir /var/lib/kubelet)"
	# noded waits for the disk of the volumes, but runs the other pods if that disk has failed.
	dir=$(realpath -m "$(volume_dir)")
	while [ "$dir" != / ]; do
		echo "After=$(systemd-escape --path --suffix=mount "$dir")"
		dir=$(dirname "$dir")
	done
} >"$1/noded.service.d/10-directories.conf"
