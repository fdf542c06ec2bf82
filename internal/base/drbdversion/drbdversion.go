// Package drbdversion finds out whether a kernel has the version of DRBD that replicated volumes need, without loading the module.
package drbdversion

import (
	"fmt"
	"strings"
)

const remedy = "replicated claims need DRBD 8.4: remove the package drbd-dkms or its like, or install a kernel with 8.4, and reboot"

// Check returns an error if the kernel has, or may load, another DRBD than 8.4. status is the content of /proc/drbd, which is empty
// until the module is loaded, and modules is the content of modules.dep.
func Check(status, modules string) error {
	if words := strings.Fields(status); len(words) >= 2 { // "version:", the version, …
		if !strings.HasPrefix(words[1], "8.4.") {
			return fmt.Errorf("DRBD %s is loaded, but %s", words[1], remedy)
		}
		return nil
	}
	for line := range strings.Lines(modules) {
		file, _, _ := strings.Cut(line, ":")
		replacesOwn := strings.Contains(file, "/drbd.ko") && !strings.HasPrefix(file, "kernel/")
		ofVersion9 := strings.Contains(file, "/drbd_transport_")
		if replacesOwn || ofVersion9 {
			return fmt.Errorf("the module %s is of another DRBD, but %s", file, remedy)
		}
	}
	return nil
}
