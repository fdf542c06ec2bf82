package volumetransfer

import (
	"context"
	"fmt"
	"slices"

	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// undelete takes a volume's data out of the trash, unless an earlier attempt has done so.
func (c *controller) undelete(ctx context.Context, v *volume) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	node := claims.Home(v)
	deleted, err := c.node(node).Deleted(ctx)
	if err != nil && deleted == nil { // with a list, the error is about other volumes
		return err
	}
	inTrash := slices.ContainsFunc(deleted, func(d volume) bool {
		return d.Name == v.Name && d.DeletionTimestamp != nil
	})
	found, err := c.look(ctx, node, v.Name, callTimeout)
	switch {
	case err != nil:
		return err
	case found == volumedata.Busy && inTrash:
		return finalError{fmt.Errorf("node %s is using other data of volume %s", node, v.Name)}
	case found == volumedata.Present && inTrash:
		return finalError{fmt.Errorf("node %s has other data of volume %s outside its trash", node, v.Name)}
	case inTrash:
		return c.node(node).Undelete(ctx, v.Name)
	case found == volumedata.Absent:
		return finalError{fmt.Errorf("the trash of node %s no longer has volume %s", node, v.Name)}
	default:
		return nil
	}
}
