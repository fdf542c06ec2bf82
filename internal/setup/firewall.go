package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/setup/doctor"
)

// openedPorts lists the ports that `create` or `join` has opened in firewalld, as arguments of firewall-cmd. A purge closes them.
//
//reference:file
const openedPorts = "/etc/wherry/firewalld-ports"

// openFirewalld lets other machines reach a new member. Ports that an administrator restricts, or closes later, stay so.
func (j *job) openFirewalld(ctx context.Context) {
	ports := j.host.FirewalldLacks(j.plan.Member.Ports)
	record := j.host.read(openedPorts)
	closedLater := j.member.joined() && record != ""
	if len(ports) == 0 || closedLater || slices.Contains(j.Skip, doctor.Firewall) {
		return
	}
	args := j.zoneFlag(ctx)
	for _, port := range ports {
		args = append(args, fmt.Sprintf("--add-port=%d/tcp", port))
	}
	_, err := j.host.execute(ctx, "", "firewall-cmd", args...)
	if err == nil {
		_, err = j.host.execute(ctx, "", "firewall-cmd", append(args, "--permanent")...)
	}
	command := "firewall-cmd " + strings.Join(args, " ")
	if err != nil {
		fmt.Fprintf(j.Warnings, "warning: open the member's ports: %v: run `%s; %[2]s --permanent`\n", err, command)
		return
	}
	fmt.Fprintf(j.Out, "opened the member's ports: %s --permanent\n", command)
	file := j.host.path(openedPorts)
	record += strings.Join(args, " ") + "\n"
	if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), atomicfile.Write(file, []byte(record), 0o644)); err != nil {
		fmt.Fprintf(j.Warnings, "warning: a purge will not close these ports: %v\n", err)
	}
}

// zoneFlag selects firewalld's zone of the advertised address. It returns nil for the default zone.
func (j *job) zoneFlag(ctx context.Context) []string {
	for _, a := range j.host.Addresses {
		if a.Prefix.Addr() != j.plan.Address {
			continue
		}
		// The command fails for an interface without a zone.
		if zone, err := j.host.execute(ctx, "", "firewall-cmd", "--get-zone-of-interface="+a.Interface); err == nil {
			return []string{"--zone=" + strings.TrimSpace(zone)}
		}
	}
	return nil
}
