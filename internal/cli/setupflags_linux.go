package cli

import (
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// machineCommand is a command that sets this machine up or checks it, with its arguments.
type machineCommand struct {
	*session
	join, tokenFile, lead                                 string
	member, controlOnly, standby, replace                 bool
	name, advertiseAddress, advertiseInterface, volumeDir string
	podCIDR, serviceCIDR, apiAddress                      string
	labels, taints, skip                                  []string
	restore, credentialsFile, at                          string
	passphraseFile                                        *string
}

func (m *machineCommand) common(f *pflag.FlagSet) {
	f.BoolVar(&m.controlOnly, "control-only", false, "make this machine a member that runs no pods")
	f.StringVar(&m.lead, "lead", "",
		"last for a member on a slow device: it votes, but leads only while no other member can")
	f.StringVar(&m.name, "name", "",
		"name of this machine in the cluster, which cannot change; default: the host name")
	f.StringVar(&m.advertiseInterface, "advertise-interface", "",
		"network interface through which the cluster's machines reach each other; "+
			"default: chosen by the routes")
	f.StringVar(&m.advertiseAddress, "advertise-address", "",
		"fixed IP address at which other machines reach this one, "+
			"or an IPv4 and an IPv6 address with a comma between them")
	f.StringSliceVar(&m.labels, "label", nil, "label of the node, as KEY=VALUE; may be repeated")
	f.StringSliceVar(&m.taints, "taint", nil, "taint of the node, as KEY[=VALUE]:EFFECT; may be repeated")
	f.StringVar(&m.volumeDir, "volume-dir", "",
		"directory for the data of claims; default: /var/lib/wherry/noded/persistent")
	f.StringSliceVar(&m.skip, "skip", nil, "checks to skip, by the names that their findings show")
}

func (m *machineCommand) creating(f *pflag.FlagSet) {
	f.StringVar(&m.podCIDR, "pod-cidr", "",
		"range of the pods' addresses, which cannot change; default: 10.244.0.0/16")
	f.StringVar(&m.serviceCIDR, "service-cidr", "",
		"range of the Services' addresses, which cannot change; default: 10.96.0.0/16")
	f.StringVar(&m.apiAddress, "api-address", "",
		"free address of the local network at which a ready member serves the API")
}

func (m *machineCommand) joining(f *pflag.FlagSet) {
	f.BoolVar(&m.member, "member", false,
		"make this machine a member of the control plane too; needs a control token")
	f.BoolVar(&m.standby, "standby", false,
		"make this machine the second of two members, with a copy of the state but without a vote; needs a control token")
	f.BoolVar(&m.replace, "replace", false,
		"take the place of the machine with this name; needs a token that was created for the name")
	f.StringVar(&m.tokenFile, "token-file", "-", "file with the join token; - is standard input")
}

func createCommand(s *session) *cobra.Command {
	m := &machineCommand{session: s}
	cmd := &cobra.Command{
		Use:   "create",
		Short: "Create a cluster on this machine",
		Args:  cobra.NoArgs,
		Long: "Create a cluster with this machine as its first member and node. The command checks the " +
			"machine like `wherry doctor`, starts the daemons, waits until the node is Ready, and prints " +
			"the line with which further nodes join. It needs root and systemd, and may be repeated.\n\n" +
			"With --restore, the command brings back a cluster of which no member is left, from the " +
			"repository of `wherry backup configure`, and lists all backups of its state. The claims are " +
			"restored as the nodes join.",
		Example: "  sudo wherry cluster create\n\n" +
			"  # With one address for the API of all members\n" +
			"  sudo wherry cluster create --api-address 192.168.1.250\n\n" +
			"  # After all machines were lost\n  sudo wherry cluster create --restore /mnt/usb/wherry",
		RunE: func(cmd *cobra.Command, _ []string) error { return m.runCreate(cmd) },
	}
	m.common(cmd.Flags())
	m.creating(cmd.Flags())
	cmd.Flags().StringVar(&m.restore, "restore", "",
		"repository from which the cluster is restored; a directory must be on this machine")
	cmd.Flags().StringVar(&m.credentialsFile, "credentials-file", "", "file with the credentials for that repository")
	cmd.Flags().StringVar(&m.at, "at", "", "restore the last backups up to this time, or the state with this ID; default: the newest")
	m.passphraseFile = passphraseFlag(cmd.Flags())
	return cmd
}

func joinMachineCommand(s *session) *cobra.Command {
	m := &machineCommand{session: s}
	cmd := &cobra.Command{
		Use:   "join MEMBER[:PORT][,MEMBER…]",
		Short: "Join this machine to a cluster",
		Long: "Join this machine to a cluster as a node, and with --member also as a member. The command " +
			"reads a join token from standard input, checks the machine like `wherry doctor`, starts the " +
			"daemons, and waits until the node is Ready. It needs root and systemd, and may be " +
			"repeated.\n\n" +
			"`wherry cluster token create --role node --print-join-command` on a member prints the line to " +
			"paste.",
		Example: "  sudo wherry cluster join 192.168.1.10 <token\n\n  # A node for special pods\n" +
			"  sudo wherry cluster join 192.168.1.10 --label disk=ssd --taint backup:NoSchedule <token\n\n" +
			"  # The second of two machines\n  sudo wherry cluster join 192.168.1.10 --standby <token\n\n" +
			"  # A third member on a small device\n  sudo wherry cluster join 192.168.1.10 --control-only --lead last <token",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 { // a further argument may be the token, so none is quoted
				return fmt.Errorf("join takes one argument, a member's address, "+
					"and the token on standard input: %s", joinCommand("MEMBER", "", "TOKEN"))
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			m.join = args[0]
			return m.runJoin(cmd)
		},
	}
	m.common(cmd.Flags())
	m.joining(cmd.Flags())
	return cmd
}

func machineDoctorCommand(s *session) *cobra.Command {
	m := &machineCommand{session: s}
	cmd := &cobra.Command{
		Use:  "doctor [MEMBER[:PORT]]",
		Args: cobra.MaximumNArgs(1),
		Long: "Check this machine, and print one line for each finding, with its remedy. The command " +
			"changes nothing, and fails if there is a problem; warnings do not count. It takes the flags " +
			"of `wherry cluster create`.\n\n" +
			"With a member's address it takes the flags and the token of `wherry cluster join` instead, " +
			"and also compares the machine's name, address, networks and clock with the cluster.",
		Example: "  sudo wherry doctor\n  sudo wherry doctor 192.168.1.10 <token",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				m.join = args[0]
			}
			return m.runDoctor(cmd)
		},
	}
	m.common(cmd.Flags())
	m.creating(cmd.Flags())
	m.joining(cmd.Flags())
	return cmd
}
