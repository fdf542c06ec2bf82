package job

import (
	"context"
	"crypto/rand"
	"errors"

	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/backup/restserver"
)

// Probe runs a job of that kind on this machine. node is the name of its node, or "" on a member.
func (j Job) Probe(ctx context.Context, node string) Result {
	var r Result
	if err := restic.CheckVersion(ctx); err != nil {
		r.Fail(err)
		return r
	}
	host, dir := j.Location.Directory()
	switch {
	case dir == "":
		r.Fail(j.probeServer(ctx))
	case host == "" || host == node:
		onRoot, err := restserver.Server(dir).Check(j.Marker)
		r.Fail(err)
		if onRoot {
			r.Note = dir + " is on the system disk, so the backups would be lost with that disk; " +
				"if you meant another disk, check that it is mounted"
		}
	}
	return r
}

// probeServer tries to open the state's repository. A node has no key for it, but the refusal of a random
// password shows that the address and the credentials work.
func (j Job) probeServer(ctx context.Context) error {
	r := restic.Repository{Location: j.Location, Name: StateRepository, Password: rand.Text(), Memory: j.Memory}
	_, err := r.ID(ctx)
	notCreatedYet := errors.Is(err, restic.ErrMissing) && !j.Exists
	if errors.Is(err, restic.ErrPassword) || notCreatedYet {
		return nil
	}
	return err
}
