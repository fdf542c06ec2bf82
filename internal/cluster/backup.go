package cluster

import (
	"context"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/store"
)

// Source collects the content of a backup from the current, linearizable state of the
// cluster.
func (s *Server) Source(ctx context.Context) (statefile.Source, error) {
	snap, err := s.cfg.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return statefile.Source{}, err
	}
	set, err := ReadSettings(snap)
	if err != nil {
		return statefile.Source{}, err
	}
	src := statefile.Source{Cluster: set.ClusterID, Version: s.cfg.Version, State: snap.Raw(), Now: s.cfg.Now()}
	src.Keys, _, _, err = s.cfg.Keyring.keysAt(snap)
	return src, err
}

// ExportState implements wherryv1.ClusterServer. Only cluster administrators may call it:
// they can read every Secret and have certificates signed by the CA anyway. The client
// encrypts the backup, so the passphrase never crosses the network.
func (s *Server) ExportState(_ *wherryv1.ExportStateRequest, out grpc.ServerStreamingServer[wherryv1.ExportStateResponse]) error {
	ctx := out.Context()
	u, err := s.master(ctx, "make backups")
	if err != nil {
		return err
	}
	src, err := s.Source(ctx)
	if err != nil {
		return err
	}
	m, err := src.Manifest()
	if err != nil {
		return apierr.Internal(err)
	}
	err = out.Send(&wherryv1.ExportStateResponse{Manifest: &wherryv1.StateManifest{
		Format: int32(m.Format), ClusterId: m.Cluster, Revision: int64(m.Revision), CreateTime: prototime.Stamp(m.Created),
		Version: m.Version, ObjectCount: int64(m.Objects), SizeBytes: m.Bytes, Sha256: m.SHA256,
	}})
	if err != nil {
		return err
	}
	if err := src.Write(sender{out}); err != nil {
		return err
	}
	s.cfg.Log.Info("backup sent", "user", u.Name, "revision", m.Revision, "objects", m.Objects, "bytes", m.Bytes)
	return nil
}

// sender is a writer that sends its data in messages of at most sendBytes.
type sender struct {
	out grpc.ServerStreamingServer[wherryv1.ExportStateResponse]
}

// sendBytes is the maximum payload of one message.
const sendBytes = 256 << 10

// Write implements io.Writer.
func (s sender) Write(b []byte) (int, error) {
	for done := 0; done < len(b); done += sendBytes {
		part := b[done:min(len(b), done+sendBytes)]
		if err := s.out.Send(&wherryv1.ExportStateResponse{Data: part}); err != nil {
			return done, err
		}
	}
	return len(b), nil
}
