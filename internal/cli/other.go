//go:build !linux

package cli

import (
	"fmt"

	"github.com/spf13/cobra"
)

// linuxOnly stands for a command that works on a machine of the cluster.
func linuxOnly(name string) *cobra.Command {
	return &cobra.Command{
		Use:                name,
		Short:              "Only on Linux",
		DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return fmt.Errorf("%s works only on Linux: run it on a machine with the package",
				cmd.CommandPath())
		},
	}
}

func testbedCommand(*console) *cobra.Command       { return linuxOnly("testbed") }
func machineDoctorCommand(*session) *cobra.Command { return linuxOnly("doctor") }
func createCommand(*session) *cobra.Command        { return linuxOnly("create") }
func joinMachineCommand(*session) *cobra.Command   { return linuxOnly("join") }
