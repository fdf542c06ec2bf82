package cli

import (
	"archive/tar"
	"context"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// importFiles is `wherry volume import` for a claim of a Compose project. A file goes into the claim's root.
func (c *composeCommands) importFiles(ctx context.Context, claim *corev1.PersistentVolumeClaim, node, path string, source *os.File) error {
	text, err := json.Marshal(claim)
	if err != nil {
		return err
	}
	conn, err := c.connect("")
	if err != nil {
		return err
	}
	defer conn.Close()
	p := c.transfer("copying " + path)
	defer p.Done()
	send := func(archive io.Reader) error {
		r := &wherryv1.ImportVolumeRequest{Namespace: claim.Namespace, Claim: claim.Name, ClaimJson: string(text), Node: node}
		_, err := upload(ctx, wherryv1.NewVolumesClient(conn), r, p.reading(archive))
		return err
	}
	info, err := source.Stat()
	if err != nil {
		return err
	}
	if info.IsDir() {
		if runtime.GOOS != "linux" {
			return archiveDirectory(ctx, source.Name(), send)
		}
		return archiveDirectory(ctx, "/proc/self/fd/3", send, source)
	}
	from, to := io.Pipe()
	var writing sync.WaitGroup
	writing.Go(func() { to.CloseWithError(archiveFile(to, source, filepath.Base(path))) })
	defer writing.Wait()
	defer from.Close()
	return send(from)
}

func archiveFile(to io.Writer, f *os.File, name string) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	header, err := tar.FileInfoHeader(info, "")
	if err != nil {
		return err
	}
	header.Name = "./" + name
	w := tar.NewWriter(to)
	if err := w.WriteHeader(header); err != nil {
		return err
	}
	if _, err := io.Copy(w, f); err != nil {
		return err
	}
	return w.Close()
}
