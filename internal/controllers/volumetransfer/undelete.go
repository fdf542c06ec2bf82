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
	return c.call(ctx, claims.Home(v), callTimeout, func(ctx context.Context, d disk) error { return undeleteOn(ctx, d, v) })
}

func undeleteOn(ctx context.Context, home disk, v *volume) error {
	node := claims.Home(v)
	deleted, err := home.Deleted(ctx)
	if err != nil && deleted == nil { // with a list, the error is about other volumes
		return err
	}
	inTrash := slices.ContainsFunc(deleted, func(d volume) bool {
		return d.Name == v.Name && d.DeletionTimestamp != nil
	})
	found, err := home.Look(ctx, v.Name)
	switch {
	case err != nil:
		return err
	case found == volumedata.Busy && inTrash:
		return finalError{fmt.Errorf("node %s is using other data of volume %s", node, v.Name)}
	case found == volumedata.Present && inTrash:
		return finalError{fmt.Errorf("node %s has other data of volume %s outside its trash", node, v.Name)}
	case inTrash:
		return home.Undelete(ctx, v.Name)
	case found == volumedata.Absent:
		return finalError{fmt.Errorf("the trash of node %s no longer has volume %s", node, v.Name)}
	default:
		return nil
	}
}
