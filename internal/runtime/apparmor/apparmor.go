// Package apparmor loads the default AppArmor profile of containers, and finds the profiles that the kernel has.
package apparmor

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
)

// Default is the name of the default profile.
const Default = "wherry-default"

// profile allows what capabilities and the system call filter allow, except mounts, changes to the kernel through /proc
// and /sys, and signals to and tracing of processes with another profile. It includes no files, which differ between
// distributions.
const profile = `profile ` + Default + ` flags=(attach_disconnected,mediate_deleted) {
  capability,
  file,
  network,
  unix,
  umount,
  deny mount,

  signal (receive),
  signal (send) peer=` + Default + `,
  ptrace (readby,tracedby),
  ptrace (read,trace) peer=` + Default + `,

  # Only the directories of processes are writable.
  deny /proc/[^0-9]** w,
  deny /proc/{kcore,sysrq-trigger} rwklx,
  # Only /sys/fs/cgroup is writable.
  deny /sys/{[^f],f[^s],fs/[^c],fs/c[^g]}** wklx,
  deny /sys/{firmware,kernel/security,devices/virtual/powercap}/** rwklx,
}
`

// Host is the AppArmor of a machine.
type Host struct {
	parser   string // the program that compiles and loads profiles
	profiles string // the kernel's list of profiles

	mu       sync.Mutex
	replaced bool // the default profile in the kernel is that of this version
}

// Find returns nil unless the kernel enforces AppArmor profiles and apparmor_parser is installed.
func Find() *Host {
	const profiles = "/sys/kernel/security/apparmor/profiles"
	list, err := os.Open(profiles) // missing if AppArmor is disabled, and forbidden in most containers
	if err != nil {
		return nil
	}
	defer list.Close()
	for _, name := range []string{"/sbin/apparmor_parser", "apparmor_parser"} {
		if parser, err := exec.LookPath(name); err == nil {
			return &Host{parser: parser, profiles: profiles}
		}
	}
	return nil
}

// Prepare returns an error unless a container can start with the profile. It loads the default profile when it is first
// needed, and again if it has been removed.
func (h *Host) Prepare(ctx context.Context, name string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	list, err := os.ReadFile(h.profiles)
	if err != nil {
		return fmt.Errorf("list AppArmor profiles: %w", err)
	}
	loaded := false
	for line := range strings.Lines(string(list)) { // NAME (MODE)
		loaded = loaded || line[:max(strings.LastIndex(line, " ("), 0)] == name
	}
	mayBeOutdated := name == Default && !h.replaced // another version of noded may have loaded it
	switch {
	case loaded && !mayBeOutdated:
		return nil
	case name != Default:
		return fmt.Errorf("AppArmor profile %q is not loaded on this node; load it with apparmor_parser", name)
	}
	cmd := exec.CommandContext(ctx, h.parser, "--replace", "--skip-cache")
	cmd.Stdin = strings.NewReader(profile)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("load the AppArmor profile %s: %w: %s", Default, err, bytes.TrimSpace(out))
	}
	h.replaced = true
	return nil
}
