package volumetransfer

import (
	"context"
	"errors"
	"time"

	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

const (
	// uploadProbe is how long a node has to say that no upload is running.
	uploadProbe = 5 * time.Second
	// uploadGrace is how long the client of an import has to begin its upload, and to report its end.
	uploadGrace = 30 * time.Second
)

// awaitUpload ends the upload of a client that was killed. A node replaces data only by a complete upload,
// so once it is idle, it has either all of the new data or what it had before. It refuses an upload that
// comes after the import was given up.
func (c *controller) awaitUpload(ctx context.Context, o observation) error {
	v := o.volume
	found, err := c.look(ctx, claims.Home(v), v.Name, uploadProbe)
	if errors.Is(err, errWaiting) { // the node has not been asked
		return err
	}
	noted := c.notes.get(v.Name, o.transfer.ID)
	idle := err == nil && found != volumedata.Busy
	if !idle {
		noted.idleSince = time.Time{}
	} else if noted.idleSince.IsZero() {
		noted.idleSince = time.Now()
	}
	c.notes.put(v.Name, noted)
	switch {
	case !idle || time.Since(noted.idleSince) < uploadGrace:
		return errWaiting
	case found == volumedata.Absent:
		return finalError{errors.New("the import was interrupted before its end")}
	case o.transfer.Claim == nil:
		return finalError{errors.New(
			"the import was interrupted: the claim has its former data, or all of the new data")}
	default: // a new volume had no data before
		return nil
	}
}
