//go:build !linux

package cli

import (
	"fmt"

	"github.com/spf13/cobra"
)

// linuxOnly stands for a command that works on a machine of the cluster.
func linuxOnly(name string) *cobra.Command {
	return &cobra.Command{
		Use: name, Short: "Only on Linux", DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return fmt.Errorf("%s works only on Linux: run it on a machine with the package", cmd.CommandPath())
		},
	}
}

func (c *command) testbed() *cobra.Command       { return linuxOnly("testbed") }
func (c *command) doctor() *cobra.Command        { return linuxOnly("doctor") }
func (c *command) clusterCreate() *cobra.Command { return linuxOnly("create") }
func (c *command) clusterJoin() *cobra.Command   { return linuxOnly("join") }
