package doctor

import (
	"slices"
	"strconv"
	"strings"

	"github.com/wherry-project/wherry/internal/base/drbdversion"
)

const (
	// replicaPort is the UDP port of the link for replicated claims.
	replicaPort     = 7444
	helperParameter = "/sys/module/drbd/parameters/usermode_helper"
)

// replicas only warns, because a node works without replicated claims.
func (e *exam) replicas() {
	if !e.Node.Wanted {
		return
	}
	const purpose = "replicated claims"
	missing := e.files.missing([]string{"drbdsetup", "drbdmeta"}, "/usr/sbin", "/sbin", "/usr/bin", "/usr/local/sbin")
	if len(missing) > 0 {
		e.warn("this machine lacks %s, which %s need: install drbd-utils, with --no-install-recommends to avoid a mail server",
			strings.Join(missing, " and "), purpose)
	}
	k := describeKernel(e.files)
	if tooOldForReplicas(k.release) {
		e.warn("this machine runs Linux %s, but %s need 6.1 or later: install a newer kernel", k.release, purpose)
	}
	if k.described() { // otherwise, the check of the kernel says that nothing lists the modules
		for _, f := range []feature{{"drbd", "BLK_DEV_DRBD", purpose, false}, {"wireguard", "WIREGUARD", purpose, false}} {
			if !k.has(f) {
				e.reportMissing(f, k.release)
			}
		}
	}
	e.drbdModule(k)
	ownDevice := strings.Contains(e.files.read("/proc/net/dev"), "wherry-replicas:")
	if by, used := e.netNS.listener("udp", replicaPort, false); used && !ownDevice {
		e.warn("%s has UDP port %d, which %s need: give it another port", by, replicaPort, purpose)
	}
}

// tooOldForReplicas reports whether a release of Linux is known to be older than 6.1.
func tooOldForReplicas(release string) bool {
	first, _, _ := strings.Cut(release, ".")
	if major, err := strconv.Atoi(first); err == nil && major < 6 {
		return true
	}
	return strings.HasPrefix(release, "6.0.")
}

// drbdModule checks the module's version and its users. noded sets the module's helper before it creates a device.
func (e *exam) drbdModule(k runningKernel) {
	status := e.files.read("/proc/drbd")
	helper := strings.TrimSpace(e.files.read(helperParameter))
	switch err := drbdversion.Check(status, k.modules); {
	case err != nil:
		e.warn("%v", err)
	case helper != "/bin/true" && slices.ContainsFunc(strings.Fields(status), isConfiguredDevice):
		e.warn("another program uses DRBD, but replicated claims need the module for themselves: " +
			"remove the resources that `drbdsetup show` lists")
	}
}

// isConfiguredDevice reports whether a word of /proc/drbd is the connection state of a device.
func isConfiguredDevice(word string) bool {
	return strings.HasPrefix(word, "cs:") && word != "cs:Unconfigured"
}
