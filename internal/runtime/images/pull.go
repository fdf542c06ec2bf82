package images

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/keyed"
)

// maxPulls limits the pulls that run for one owner. Apart from its documents, a registry can make a pull hold about 5 MB of response
// headers and buffers.
const maxPulls = 32

// puller gets images by name: from registries and their mirrors, from other nodes, or from a built-in
// program.
type puller struct {
	cfg       *Config
	disk      *disk
	catalog   *catalog
	collector *collector
	installer *installer
	peers     *peerClient
	cluster   func() (map[string]Registry, []Auth) // see Store.FollowCluster; may be nil
	flights   flights
	documents heldDocuments
	slots     keyed.Slots[string] // by owner
}

// pull implements Store.Pull.
func (p *puller) pull(ctx context.Context, ref string, creds []Auth) (Image, error) {
	// An ID stands for a name under which the image was pulled, so that a registry can check a login.
	if img, ok := p.catalog.lookup(ref); ok && img.ID == ref && len(img.RepoDigests) > 0 {
		ref = img.RepoDigests[0]
	}
	name, err := ParseReference(ref)
	if err != nil {
		return Image{}, err
	}
	f, err := p.flights.join(ctx, name, creds, func(ctx context.Context, f *flight) (Image, error) {
		releaseSlot, ok := p.slots.Acquire(ctx.Done(), ownerOf(ctx), maxPulls)
		if !ok {
			return Image{}, ctx.Err()
		}
		defer releaseSlot()
		ctx, releaseDocuments := p.documents.lease(ctx)
		defer releaseDocuments()
		return p.run(ctx, f, name, creds)
	})
	if err != nil {
		return Image{}, err
	}
	defer p.flights.leave(f)
	select {
	case <-f.done:
		return f.img, f.err
	case <-ctx.Done():
		return Image{}, fmt.Errorf("pull %s: %w", name, ctx.Err())
	}
}

// progress implements Store.Progress.
func (p *puller) progress(ref string) (done, total int64) {
	name, err := ParseReference(ref)
	if err != nil {
		return 0, 0
	}
	f := p.flights.resolved(name)
	if f == nil {
		return 0, 0
	}
	b := f.image.Load()
	for i, chain := range b.chains() {
		d := b.manifest.Layers[i]
		blob := p.disk.blobPath(d.Digest)
		total += d.Size
		if fi, err := os.Stat(blob + partSuffix); err == nil {
			done += min(fi.Size(), d.Size)
		} else if exists(blob) || exists(p.disk.layerDir(chain)) {
			done += d.Size
		}
	}
	return p.flights.advance(f, done), total
}

// run does the work of a flight.
func (p *puller) run(ctx context.Context, f *flight, name Reference, creds []Auth) (Image, error) {
	if b, ok := p.cfg.Builtin[name.tagged()]; ok {
		return p.installer.build(ctx, name.tagged(), b)
	}
	registries, logins := p.access(creds)
	places, err := endpoints(name, registries)
	if err != nil {
		return Image{}, err
	}
	job := pullJob{flight: f, name: name, registries: registries, logins: logins}
	var all error
	var kind apierr.Kind
	for _, at := range places {
		img, err := p.fromEndpoint(ctx, job, at)
		if err == nil {
			return img, nil
		}
		// A denial counts only if all endpoints deny.
		if all == nil || kind == apierr.ErrNotFound || kind == apierr.ErrUnauthorized {
			kind = kindOf(err)
		}
		if at.upstream != "" {
			err = fmt.Errorf("mirror %s: %w", at.host, err)
		}
		if all != nil {
			err = fmt.Errorf("%w; then %w", all, err)
		}
		all = err
		if ctx.Err() != nil {
			break
		}
	}
	if kind != apierr.ErrUnauthorized {
		if img, ok := p.fromPeers(ctx, name, creds); ok {
			return img, nil
		}
	}
	return Image{}, apierr.New(kind, "pull %s: %w", name, all)
}

// pullJob is the pull of one image, with the settings that applied at its start.
type pullJob struct {
	flight     *flight
	name       Reference
	registries map[string]Registry
	logins     []Auth
}

func (p *puller) fromEndpoint(ctx context.Context, job pullJob, at endpoint) (img Image, err error) {
	err = withLogins(at, job.logins, job.registries, func(repo *repository) (err error) {
		img, err = p.fromRepository(ctx, job, repo)
		return err
	})
	return img, err
}

// withLogins calls use with the logins in order until the endpoint accepts one. If it denies all, withLogins
// returns the first denial, which concerns the most specific login.
func withLogins(at endpoint, logins []Auth, registries map[string]Registry, use func(*repository) error) error {
	var first error
	for _, auth := range loginsFor(at, logins) {
		repo := newRepository(at, auth, registries)
		err := use(repo)
		repo.client.close()
		if !denied(err) {
			return err
		}
		first = cmp.Or(first, err)
		if !repo.usedLogin() {
			break
		}
	}
	return first
}

func (p *puller) fromRepository(ctx context.Context, job pullJob, repo *repository) (Image, error) {
	found, err := p.unchanged(ctx, job, repo)
	if found == nil && err == nil {
		found, err = p.resolve(ctx, job.name, repo)
	}
	if err != nil {
		return Image{}, err
	}
	n := naming{
		digests: []string{job.name.Name() + "@" + found.digest},
		peers:   p.peers.swarm(job.name.String(), job.logins),
	}
	switch {
	case !repo.usedLogin():
		n.logins = found.logins
	case !repo.auth.shared:
		n.logins = proofs(repo.auth)
	}
	if tag := job.name.tagged(); tag != "" {
		n.tags = []string{tag}
	}
	job.flight.image.Store(found.image)
	return p.installer.add(ctx, repo, found.image, n)
}

const (
	// askTimeout limits the check of an image that is on the node, and so the delay of a boot without the
	// registry.
	askTimeout = 20 * time.Second
	// resolveTimeout limits the transfer of an image's index, manifest and config.
	resolveTimeout = 3 * time.Minute
)

// resolution is what a name refers to.
type resolution struct {
	image  *bundle
	digest string   // of the image's manifest, or of an index
	logins []string // that the image needs so far, if it is on the node
}

// unchanged returns the image from the node's disk if the registry says that the name still has its
// digest. It returns nil unless the caller may use the image already: naming a digest is no proof of
// access.
func (p *puller) unchanged(ctx context.Context, job pullJob, repo *repository) (*resolution, error) {
	r := p.catalog.snapshot().find(job.name.String())
	if r == nil || !p.cfg.permits(r, job.logins) {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	digest, err := repo.digest(ctx)
	if err != nil || !slices.Contains(r.Digests, job.name.Name()+"@"+digest) {
		return nil, err
	}
	b, err := p.disk.readBundle(leaseOf(ctx), r.Manifest)
	if err != nil {
		return nil, nil // the registry's documents replace the damaged ones
	}
	return &resolution{image: b, digest: digest, logins: r.Logins}, nil
}

// resolve asks the registry for this platform's image.
func (p *puller) resolve(ctx context.Context, name Reference, repo *repository) (*resolution, error) {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	raw, err := repo.manifest(ctx, cmp.Or(name.Digest, name.Tag))
	if err != nil {
		return nil, err
	}
	digest := digestOf(raw)
	if name.Digest != "" && digest != name.Digest {
		return nil, fmt.Errorf("%w: %s sent a manifest with the digest %s", errDamaged, repo.host, digest)
	}
	b, err := p.cfg.platform().assemble(ctx, raw, repo.document)
	if err != nil {
		return nil, err
	}
	return &resolution{image: b, digest: digest}, nil
}

// fromPeers gets an image that is named by digest from other nodes alone. It returns false if that fails.
func (p *puller) fromPeers(ctx context.Context, name Reference, creds []Auth) (Image, bool) {
	if name.Digest == "" || p.catalog.snapshot().find(name.String()) != nil {
		return Image{}, false
	}
	w := p.peers.swarm(name.String(), creds)
	// A peer is needed even if all blobs are here, because they may belong to a private image.
	if nodes, _ := w.find(ctx); len(nodes) == 0 {
		return Image{}, false
	}
	b, err := w.bundle(ctx, name.Digest)
	if err != nil {
		return Image{}, false
	}
	n := naming{digests: []string{name.exact()}, logins: w.required, peers: w}
	if old := p.catalog.snapshot()[b.manifest.Config.Digest]; old != nil {
		// A peer's word must not open an image that needs a login here.
		if !p.cfg.permits(old, creds) {
			return Image{}, false
		}
		n.logins = old.Logins
	}
	img, err := p.installer.add(ctx, nil, b, n)
	return img, err == nil
}
