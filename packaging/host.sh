# shellcheck shell=sh
# What installation and removal do to a host, apart from copying files. install.sh and the
# maintainer scripts of the .deb and the .rpm all use these functions.

daemons='controld.service noded.service'

# live succeeds if systemd runs this system, which is not so in a chroot or an image build.
live() { [ -d /run/systemd/system ]; }

# setting DAEMON KEY DEFAULT prints a path from a daemon's settings.
setting() {
	value=$(sed -nE "s/^$2:[[:space:]]*[\"']?(\/[^\"'#]*[^\"'#[:space:]]).*/\1/p" "/etc/wherry/$1.yaml" 2>/dev/null) || true
	echo "${value:-$3}"
}

state_dir() { setting controld data-dir /var/lib/wherry/controld; }
node_dir() { setting noded data-dir /var/lib/wherry/noded; }
volume_dir() { setting noded volume-dir "$(node_dir)/persistent"; }

# activate makes the host use the installed files. It restarts the daemons that run, and
# starts nothing. Pods keep running, because they belong to wherry-pods.service.
activate() {
	live || return 0
	systemctl daemon-reload
	if systemctl --quiet is-active NetworkManager.service; then systemctl reload NetworkManager.service || true; fi
	if systemctl --quiet is-active systemd-networkd.service; then networkctl reload || true; fi
	for unit in $daemons; do
		# A daemon may wait for an address without limit; the package manager must not.
		timeout 120 systemctl try-restart "$unit" || echo "wherry: $unit has not started again; see: journalctl -u $unit" >&2
	done
}

# deactivate NODED stops and disables the daemons, stops the pods, and removes their links,
# routes, rules, mounts and cgroups. It removes no data.
deactivate() {
	if live; then
		# The node first: it may need the member on this machine.
		for unit in noded.service controld.service; do
			systemctl --quiet cat "$unit" >/dev/null 2>&1 || continue
			systemctl --quiet disable --now "$unit"
			systemctl reset-failed "$unit" 2>/dev/null || true # fails if the unit is not loaded
		done
	fi
	if [ -x "$1" ] && [ -d "$(node_dir)" ]; then
		"$1" clean >/dev/null # fails while a noded runs that systemd did not start
	fi
	! live || systemctl stop wherry.slice
	# With cgroup v1, the shims were in noded's cgroups, so systemd could not remove these.
	rmdir /run/wherry /sys/fs/cgroup/*/system.slice/noded.service 2>/dev/null || true
}

# close_ports RECORD closes the ports that `wherry cluster create` or `join` has opened in firewalld.
close_ports() {
	[ -e "$1" ] || return 0
	sed s/--add-port/--remove-port/g "$1" | while read -r args; do
		# shellcheck disable=SC2086 # several arguments
		if firewall-cmd --state >/dev/null 2>&1; then
			firewall-cmd --quiet $args && firewall-cmd --quiet --permanent $args
		else
			firewall-offline-cmd --quiet $args
		fi || echo "wherry: to close the member's ports, run: firewall-cmd --permanent $args" >&2
	done
	rm "$1"
}

# purge NODED removes images, logs, the node's identity and the files that Wherry wrote to
# /etc/wherry. It keeps the cluster's state and the data of claims, with the settings that
# are needed to use them again, and says where they are.
purge() {
	if [ -x "$1" ] && [ -d "$(node_dir)" ]; then
		# podshim and podrun may be gone, and clean does not start them.
		"$1" clean --data --podshim /bin/false --podrun /bin/false >/dev/null
		rmdir "$(setting noded log-dir /var/log/pods)" 2>/dev/null || true
	fi
	close_ports /etc/wherry/firewalld-ports
	rm -f /etc/wherry/admin.kubeconfig # controld writes it again from the state
	if [ -n "$(ls -A "$(state_dir)" 2>/dev/null)" ]; then
		echo "wherry: kept the cluster's state in $(state_dir), and its settings in /etc/wherry/controld.yaml"
	else
		rm -f /etc/wherry/controld.yaml
	fi
	# noded removes this record with the last volume, but not while their disk is missing.
	if [ -e "$(node_dir)/volume-dir.json" ] || [ -d "$(volume_dir)/volumes" ]; then
		echo "wherry: kept the data of claims in $(volume_dir), and the node's settings in /etc/wherry/noded.yaml"
	else
		rm -f /etc/wherry/noded.yaml
	fi
	rmdir /etc/wherry/manifests /etc/wherry /var/lib/wherry 2>/dev/null || true
}
