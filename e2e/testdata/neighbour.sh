# Tries to reach the process $1 of the pod with the UID $2, and prints the attempts that succeed. No attempt does harm.
try() { (eval "$2") >/dev/null 2>&1 && echo "$1"; }
try signal "kill -0 $1"
try environment ": </proc/$1/environ"
try secret ": </proc/$1/root/secret/key"
try files ": >>/proc/$1/root/disk/new"
try network "busybox nsenter -t $1 -n true"
try volume ": >>/var/lib/wherry/noded/volumes/$2/disk/new"
echo end
