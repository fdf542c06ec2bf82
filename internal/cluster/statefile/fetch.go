package statefile

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// Fetch requests a backup from a controld and writes it to an encrypted file, which appears only when it is
// complete. It replaces only a backup of the same cluster with the same passphrase.
func Fetch(ctx context.Context, c wherryv1.ClusterClient, file string, passphrase []byte) (Manifest, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.ExportState(ctx, &wherryv1.ExportStateRequest{})
	if err != nil {
		return Manifest{}, err
	}
	first, err := stream.Recv()
	if err != nil {
		return Manifest{}, err
	}
	m, err := manifestOf(first.GetManifest())
	if err != nil {
		return m, err
	}
	if err := checkReplaceable(file, passphrase, m.Cluster); err != nil {
		return m, err
	}
	return m, WriteFile(file, passphrase, m, func(w io.Writer) error { return receive(w, stream, m) })
}

// checkReplaceable returns an error if a file exists, and is not known to be a backup of a cluster.
func checkReplaceable(file string, passphrase []byte, cluster string) error {
	old, err := ReadManifest(file, passphrase)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("%s may be a backup of another cluster: choose another name: %w", file, err)
	case old.Cluster != cluster:
		return fmt.Errorf("%s is a backup of another cluster, %s: choose another name", file, old.Cluster)
	default:
		return nil
	}
}

// receive copies the contents that follow the manifest.
func receive(w io.Writer, stream wherryv1.Cluster_ExportStateClient, m Manifest) error {
	var received int64
	for {
		part, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return err
		}
		received += int64(len(part.GetData()))
		if _, err := w.Write(part.GetData()); err != nil {
			return err
		}
	}
	if received <= m.Bytes {
		return fmt.Errorf("the member sent only %d of the %d bytes of its state: nothing was written, try again",
			received, m.Bytes)
	}
	return nil
}

func manifestOf(m *wherryv1.StateManifest) (Manifest, error) {
	if m.GetCreateTime() == nil || m.GetClusterId() == "" {
		return Manifest{}, errors.New("the member's response is not a backup: does the member run a newer version?")
	}
	return Manifest{
		Format: int(m.GetFormat()), Cluster: m.GetClusterId(), Revision: uint64(m.GetRevision()), Created: m.GetCreateTime().AsTime(),
		Version: m.GetVersion(), Objects: int(m.GetObjectCount()), Bytes: m.GetSizeBytes(), SHA256: m.GetSha256(),
	}, nil
}
