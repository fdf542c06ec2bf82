# Tries to reach the node from a privileged container, and prints the attempts that succeed. No attempt does harm.
# /node is a directory of the node, mounted read-only.
try() { (eval "$2") >/dev/null 2>&1 && echo "$1"; }
some() { for f in $2; do [ -e "$f" ] && (eval "$1") && return; done; false; }
busybox mkdir -p /tmp/mnt
try sysctl ': >>/proc/sys/kernel/core_pattern'
try sysfs ': >>/sys/class/mem/null/uevent'
try cgroup 'some ": >>\$f" "/sys/fs/cgroup/cgroup.procs /sys/fs/cgroup/*/cgroup.procs"'
try memory ': </proc/vmallocinfo'
try disk 'some "[ -b \$f ] && : <\$f" "/dev/*"'
try mknod 'busybox mknod /tmp/device c 1 3'
try devtmpfs 'busybox mount -r -t devtmpfs dev /tmp/mnt'
try remount 'busybox mount -o remount,bind,rw,nodev /node && : >/node/changed'
echo end
