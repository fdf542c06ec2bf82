package main

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

func report() error {
	return errors.Join(reportProcess(), reportFiles(), reportMounts(), reportDevices(), reportNetwork())
}

func reportProcess() error {
	for _, variable := range slices.Sorted(slices.Values(os.Environ())) {
		fmt.Println("env", strings.ReplaceAll(variable, "\n", `\n`))
	}
	fmt.Println("user", os.Getuid(), os.Getgid())
	fmt.Println("first-process", os.Getpid() == 1)
	for fd := range 3 {
		_, err := unix.IoctlGetTermios(fd, unix.TCGETS)
		fmt.Println("terminal", fd, err == nil)
	}
	dir, err := os.Getwd()
	fmt.Println("directory", dir)
	return err
}

// reportFiles prints the lines of files, without comments and with single spaces.
func reportFiles() error {
	for topic, path := range map[string]string{
		"hostname":      "/proc/sys/kernel/hostname",
		"hostname-file": "/etc/hostname",
		"hosts":         "/etc/hosts",
		"resolver":      "/etc/resolv.conf",
		"status":        "/proc/self/status",
		"limit":         "/proc/self/limits",
		"low-ports":     "/proc/sys/net/ipv4/ip_unprivileged_port_start",
		"ping-groups":   "/proc/sys/net/ipv4/ping_group_range",
		"keepalive":     "/proc/sys/net/ipv4/tcp_keepalive_time",
	} {
		text, err := os.ReadFile(path)
		if errors.Is(err, os.ErrNotExist) {
			fmt.Println(topic, "is missing")
		} else if err != nil {
			return err
		}
		for line := range strings.Lines(string(text)) {
			line, _, _ = strings.Cut(line, "#")
			if words := strings.Fields(line); len(words) > 0 {
				fmt.Println(topic, strings.Join(words, " "))
			}
		}
	}
	return nil
}

// reportMounts leaves out the flags for access times, which a mount inherits from the machine.
func reportMounts() error {
	mounts, err := mountinfo.GetMounts(nil)
	for _, m := range mounts {
		flags := slices.DeleteFunc(strings.Split(m.Options, ","), func(flag string) bool { return strings.HasSuffix(flag, "atime") })
		fmt.Println("mount", m.Mountpoint, strings.Join(flags, " "), m.FSType)
	}
	return err
}

func reportDevices() error {
	entries, err := os.ReadDir("/dev")
	for _, e := range entries {
		info, err := e.Info()
		if errors.Is(err, os.ErrNotExist) { // outside a container, devices come and go
			continue
		} else if err != nil {
			return err
		}
		fmt.Println("device", e.Name(), info.Mode())
	}
	return err
}

func reportNetwork() error {
	interfaces, err := net.Interfaces()
	for _, i := range interfaces {
		addresses, err := i.Addrs()
		if err != nil {
			return err
		}
		for _, a := range addresses {
			if prefix, ok := a.(*net.IPNet); ok && prefix.IP.IsGlobalUnicast() {
				fmt.Println("interface", i.Name)
				fmt.Println("address", prefix.IP)
			}
		}
	}
	return err
}
