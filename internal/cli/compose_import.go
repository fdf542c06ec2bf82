package cli

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// importFiles is `wherry volume import` for a claim of a Compose project. A file goes into the claim's root.
func (c *composeCommands) importFiles(ctx context.Context, claim *corev1.PersistentVolumeClaim, node, path string) error {
	v, err := c.volumes()
	if err != nil {
		return err
	}
	v.namespace = claim.Namespace
	if err := v.settleImports(ctx, claim.Name); err != nil {
		return err
	}
	t, err := v.target(ctx, claim, node, "")
	if err != nil {
		return err
	}
	if t.inUse {
		return fmt.Errorf("claim %s is in use: stop its pods first", claim.Name)
	}
	p := c.transfer("copying " + path)
	defer p.Done()
	send := func(r io.Reader) error { return v.upload(ctx, t, p.reading(r)) }
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if info.IsDir() {
		return (&volumeCommands{session: c.session}).readArchive(ctx, path, send)
	}
	from, to := io.Pipe()
	var writing sync.WaitGroup
	writing.Go(func() { to.CloseWithError(archiveFile(to, path)) })
	defer writing.Wait()
	defer from.Close()
	return send(from)
}

func archiveFile(to io.Writer, path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	header, err := tar.FileInfoHeader(info, "")
	if err != nil {
		return err
	}
	header.Name = "./" + filepath.Base(path)
	w := tar.NewWriter(to)
	if err := w.WriteHeader(header); err != nil {
		return err
	}
	if _, err := io.Copy(w, f); err != nil {
		return err
	}
	return w.Close()
}

// settleImports ends the imports of killed commands that would create a claim, and waits until they have done so or
// failed. They could otherwise take the claim's name from the next import.
func (v *volumes) settleImports(ctx context.Context, claim string) error {
	ctx, cancel := context.WithTimeout(ctx, evictionTimeout)
	defer cancel()
	list, err := v.kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for i := range list.Items {
		pv := &list.Items[i]
		t := claims.TransferOf(pv)
		ref := pv.Spec.ClaimRef
		importing := t.Kind == claims.Import && t.Active()
		forClaim := ref != nil && ref.Namespace == v.namespace && ref.Name == claim
		if !importing || !forClaim {
			continue
		}
		r := transferRef{volume: pv.Name, id: t.ID}
		if t.Receives(t.ID) {
			if err := v.reportUpload(ctx, r, errors.New("another import has taken its place")); err != nil && !apierrors.IsNotFound(err) {
				return err
			}
		}
		if err := v.await(ctx, r); err != nil && ctx.Err() != nil { // its failure is as good as its success
			return fmt.Errorf("wait for an earlier import into claim %s: %w", claim, err)
		}
	}
	return nil
}
