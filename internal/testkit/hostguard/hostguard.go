// Package hostguard prepares a testbed's host for other people's container engines, which write kernel settings that belong
// to no namespace.
package hostguard

const script = `set -eu
test "$(tr '\0' '\n' </proc/1/cmdline | head -n 1)" = wherry-testbed-host
for dir in /proc/sys/vm /proc/sys/kernel /sys/module; do
	mount --rbind $dir $dir
	mount -o remount,bind,ro $dir
done
test ! -w /proc/sys/vm/overcommit_memory -a ! -w /proc/sys/kernel/panic
for setting; do
	file=$(mktemp -p /run)
	echo "${setting#*=}" >"$file"
	mount --bind "$file" "/proc/sys/${setting%=*}"
done
ip route replace default dev eth0
echo 1 >/proc/sys/net/ipv4/ip_forward`

// Command returns a command that makes the machine's own settings read-only in a host, until its next boot. The host sees the
// given values of files below /proc/sys. It also gets a default route, and forwards packets. Outside a host, the command fails.
func Command(sysctls map[string]string) []string {
	command := []string{"sh", "-c", script, "guard"}
	for name, value := range sysctls {
		command = append(command, name+"="+value)
	}
	return command
}

// Docker is Command for Docker's engine.
func Docker() []string {
	return Command(map[string]string{"kernel/keys/root_maxkeys": "1000000", "kernel/keys/root_maxbytes": "25000000"})
}
