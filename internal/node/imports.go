package node

import (
	"context"
	"fmt"
	"io"
	"time"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/imagearchive"
	"github.com/wherry-project/wherry/internal/api/imports"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

// importState is the node's view of the cluster's list of imported images.
type importState struct {
	changed wake.Signal
	// Guarded by Node.mu.
	object  api.Object    // the ConfigMap that the image store has
	arrived chan struct{} // closed at the next update of the assignment; nil if nobody waits
}

// noteImportsLocked passes the list to the image store if it has changed.
func (n *Node) noteImportsLocked() {
	if n.imports.arrived != nil {
		close(n.imports.arrived)
		n.imports.arrived = nil
	}
	obj := n.objects[imports.Key]
	if obj == n.imports.object {
		return
	}
	n.imports.object = obj
	list, err := imports.Read(obj)
	if err != nil {
		n.log.Error("read the list of imported images failed", "err", err)
	}
	var own []images.Import
	for _, e := range list {
		if e.For(n.parts.Images.Arch()) {
			own = append(own, images.Import{
				Name: e.Name, Pinned: e.Pinned, ID: e.ID, Manifest: e.Manifest, Wanted: e.WantedOn(n.cfg.Name), Removed: e.Removed,
			})
		}
	}
	n.parts.Images.SetImports(own)
	n.imports.changed.Send()
}

// applyImports keeps the node's images in line with the list, until ctx ends.
func (n *Node) applyImports(ctx context.Context) {
	retry := backoff.Backoff{First: 2 * time.Second, Last: 10 * time.Minute}
	var due <-chan time.Time
	for logged := ""; wake.Wait(ctx, n.imports.changed, due); {
		n.mu.Lock()
		idle := !n.synced || n.imports.object == nil // the checkpoint's list may be outdated
		n.mu.Unlock()
		if due = nil; idle {
			continue
		}
		user, err := n.imageUsers(ctx)
		if err == nil {
			err = n.parts.Images.ApplyImports(ctx, func(img images.Image) bool { return user(img) != nil }, n.roomForImports)
		}
		n.nodeChanged.Send()
		if err == nil || ctx.Err() != nil {
			retry.Reset()
			logged = ""
			continue
		}
		if due = time.After(retry.Next()); err.Error() != logged {
			logged = err.Error()
			n.log.Warn("apply the list of imported images failed; trying again", "err", err)
		}
	}
}

// roomForImports reports whether the disk is far enough from pressure for an image that no pod needs yet.
func (n *Node) roomForImports() bool {
	u, err := n.parts.Images.Usage()
	return err == nil && (u.Free >= u.Total/5 || u.Free >= 50<<30)
}

func (n *Node) missingLayers(list []*wherryv1.ArchivedImage) (*wherryv1.MissingLayersResponse, error) {
	out := &wherryv1.MissingLayersResponse{Architecture: n.parts.Images.Arch()}
	for _, img := range list {
		c, err := imagearchive.Describe(img.GetManifest(), img.GetConfig())
		var missing []string
		if err == nil && (imports.Entry{Arch: c.Arch}).For(out.Architecture) {
			missing, err = n.parts.Images.Missing(img.GetName(), img.GetManifest(), img.GetConfig())
		}
		if err != nil {
			return nil, apierr.BadRequest("image %s: %v", img.GetName(), err)
		}
		out.Digests = append(out.Digests, missing...)
	}
	return out, nil
}

// StageImage implements nodelink.Streams.
func (n *Node) StageImage(ctx context.Context, img *wherryv1.ArchivedImage, open func(string, int64) (io.Reader, error)) error {
	if err := n.parts.Images.Stage(ctx, img.GetManifest(), img.GetConfig(), open); err != nil {
		return fmt.Errorf("node %s: import image %s: %w", n.cfg.Name, img.GetName(), err)
	}
	return nil
}

func (n *Node) fetchImports(ctx context.Context, r *wherryv1.FetchImportsRequest) (*wherryv1.FetchImportsResponse, error) {
	if err := n.awaitRevision(ctx, r.GetRevision()); err != nil {
		return nil, err
	}
	fetched, err := n.parts.Images.FetchImports(ctx, r.GetNames(), !r.GetStaged())
	if err != nil {
		return nil, err
	}
	out := &wherryv1.FetchImportsResponse{}
	for _, img := range n.parts.Images.List() {
		if fetched[img.ID] {
			out.Images = append(out.Images, nodeImages(img)...)
		}
	}
	return out, nil
}

// awaitRevision waits until the assignment has reached a revision.
func (n *Node) awaitRevision(ctx context.Context, revision uint64) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	for {
		n.mu.Lock()
		if n.imports.arrived == nil {
			n.imports.arrived = make(chan struct{})
		}
		reached, arrived := n.revision >= revision, n.imports.arrived
		n.mu.Unlock()
		if reached {
			return nil
		}
		if !wake.Wait(ctx, arrived, nil) {
			return apierr.Unavailable("the list of imported images has not arrived")
		}
	}
}
