// Package membercmd has the subcommands of controld, which create, check and repair a member's data.
package membercmd

import (
	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/internal/apiserver/authz"
)

// All returns the subcommands. roles are the roles that a new cluster gets for its controllers.
func All(roles authz.Roles) []*cobra.Command {
	return []*cobra.Command{
		initCommand(roles), joinCommand(), leaveCommand(), restoreCommand(), drillCommand(), recoverCommand(), takeoverCommand(),
	}
}
