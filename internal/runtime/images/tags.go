package images

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/remotes/docker"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// ErrLocal is the error of a question about an image that is imported or built in. An image of the same name in a
// registry would be a stranger's.
var ErrLocal = errors.New("the image is not from a registry")

// The limits of a list of tags.
const (
	tagsPerPage = "1000"
	maxTagPages = 3000 // some registries send only 100 tags a page
	maxTags     = 300_000
	maxTagBytes = 16 << 20
)

// tagBudget is what is left of the limits of a list. All attempts share it, because the caller keeps the tags of failed attempts too.
type tagBudget struct{ tags, bytes int }

// take returns the tags at the start of a page that fit into the budget.
func (b *tagBudget) take(page []string) []string {
	for i, tag := range page {
		if b.tags == 0 || len(tag) > b.bytes {
			b.tags = 0
			return page[:i]
		}
		b.tags--
		b.bytes -= len(tag)
	}
	return page
}

// maxFollowed limits the entries of a tagReader's cache.
const maxFollowed = 256

// Tag is what a registry says about a tag.
type Tag struct {
	// Digest is that of the tag's index or manifest.
	Digest string
	// Moved means that the tag leads to another image than the running image, on the node's platform.
	Moved bool
	// Running is the running image's digest in the tag's repository. It is empty unless the tag has moved.
	Running string
}

// ResolveTag asks for the digest of the tag in ref, at the same places and with the same logins as Pull. It compares
// the tag with running, a container's imageID, unless that is empty. Only a digest that is new to the node costs
// more than a HEAD request. If ref has a digest, ResolveTag checks that the repository has that digest.
func (s *Store) ResolveTag(ctx context.Context, ref, running string, creds ...Auth) (Tag, error) {
	name, err := ParseReference(ref)
	if err != nil {
		return Tag{}, err
	}
	if s.isLocal(name) {
		return Tag{}, ErrLocal
	}
	var tag Tag
	err = s.puller.ask(name, creds, func(repo *repository) (err error) {
		tag, err = s.tags.resolve(ctx, repo, name, running)
		return err
	})
	return tag, err
}

func (s *Store) isLocal(name Reference) bool {
	_, builtin := s.cfg.Builtin[name.tagged()]
	r := s.catalog.snapshot().find(name.tagged())
	imported := r != nil && slices.Contains(r.Imported, name.tagged())
	return builtin || imported || s.Awaits(name.tagged())
}

// ListTags calls visit with each page of the tags in the repository of ref. The tags are not validated, and a page may
// come again from another mirror. truncated means that the list exceeds the limits.
func (s *Store) ListTags(ctx context.Context, ref string, visit func(tags []string), creds ...Auth) (truncated bool, err error) {
	name, err := ParseReference(ref)
	if err != nil {
		return false, err
	}
	budget := &tagBudget{tags: maxTags, bytes: maxTagBytes}
	err = s.puller.ask(name, creds, func(repo *repository) (err error) {
		truncated, err = repo.listTags(ctx, budget, visit)
		return err
	})
	return truncated, err
}

// RetryAfter returns how long a registry has asked the node to wait, or 0.
func RetryAfter(err error) time.Duration {
	if said, ok := errors.AsType[*refusal](err); ok {
		return max(said.after, 0)
	}
	return 0
}

// ask puts a question to the mirrors and then to the registry, until it is answered. It returns the registry's error.
func (p *puller) ask(name Reference, creds []Auth, question func(*repository) error) error {
	registries, logins := p.access(creds)
	places, err := endpoints(name, registries)
	if err != nil {
		return err
	}
	for _, at := range places {
		if err = withLogins(at, logins, registries, question); err == nil {
			return nil
		}
	}
	return apierr.New(kindOf(err), "%w", err)
}

// tagReader compares tags with the node's images.
type tagReader struct {
	cfg     *Config
	catalog *catalog

	mu sync.Mutex
	// followed maps the digest of an index or manifest to the document that it names for this platform. Docker Hub counts
	// a GET of a manifest as a pull, so an image that stays outdated must not cause another GET each day.
	followed map[string]string
	// builds has the answers of describe by digest, for the same reason.
	builds map[string]build
}

func (t *tagReader) resolve(ctx context.Context, repo *repository, name Reference, running string) (Tag, error) {
	digest, err := repo.digest(ctx)
	if err != nil {
		return Tag{}, err
	}
	if !validDigest(digest) {
		raw, err := repo.manifest(ctx, cmp.Or(name.Digest, name.Tag))
		if err != nil {
			return Tag{}, err
		}
		digest = digestOf(raw)
	}
	names := []string{running}
	image := t.catalog.snapshot().find(running)
	if image != nil {
		names = append(names, image.Digests...)
	}
	if running == "" || slices.ContainsFunc(names, func(n string) bool { return strings.HasSuffix(n, "@"+digest) }) {
		return Tag{Digest: digest}, nil
	}
	if image != nil { // an index also changes when only the image of another platform does
		next, err := t.follow(ctx, repo, digest)
		if err != nil || slices.Contains(image.documents(), next) {
			return Tag{Digest: digest}, err
		}
	}
	return Tag{Digest: digest, Moved: true, Running: digestIn(name, names)}, nil
}

// digestIn returns the digest of the first name that belongs to a repository, or "".
func digestIn(repository Reference, names []string) string {
	for _, text := range names {
		if name, err := ParseReference(text); err == nil && name.Digest != "" && name.Name() == repository.Name() {
			return name.Digest
		}
	}
	return ""
}

// follow returns the digest of this platform's manifest in an index, or of the config in a manifest.
func (t *tagReader) follow(ctx context.Context, repo *repository, digest string) (string, error) {
	t.mu.Lock()
	known := t.followed[digest]
	t.mu.Unlock()
	if known != "" {
		return known, nil
	}
	raw, err := repo.manifest(ctx, digest)
	if err != nil {
		return "", err
	}
	if got := digestOf(raw); got != digest {
		return "", fmt.Errorf("%w: %s sent a manifest with the digest %s", errDamaged, repo.host, got)
	}
	next, _, err := t.cfg.platform().follow(raw)
	if err != nil {
		return "", err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.followed == nil || len(t.followed) >= maxFollowed {
		t.followed = map[string]string{}
	}
	t.followed[digest] = next.Digest
	return next.Digest, nil
}

// listTags implements Store.ListTags for one repository. containerd has no client for this request.
func (r *repository) listTags(ctx context.Context, budget *tagBudget, visit func([]string)) (truncated bool, err error) {
	ctx = docker.WithScope(ctx, "repository:"+r.name.Repository+":pull")
	query := url.Values{"n": {tagsPerPage}}
	for range maxTagPages {
		tags, next, err := r.tagPage(ctx, query)
		if err != nil {
			return false, err
		}
		taken := budget.take(tags)
		visit(taken)
		if next == nil || budget.tags == 0 {
			return next != nil || len(taken) < len(tags), nil
		}
		query = next
	}
	return true, nil
}

// tagPage returns a page of tags, and the query for the next page or nil.
func (r *repository) tagPage(ctx context.Context, query url.Values) (tags []string, next url.Values, err error) {
	if r.upstream != "" {
		query.Set("ns", r.upstream)
	}
	at := url.URL{Scheme: "https", Host: r.host, Path: "/v2/" + r.name.Repository + "/tags/list", RawQuery: query.Encode()}
	what := "the tags of " + r.name.Repository
	resp, err := r.get(ctx, at.String(), what)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	var page struct{ Tags []string }
	if json.NewDecoder(io.LimitReader(resp.Body, maxDocument/2)).Decode(&page) != nil { // the error could quote any server's page
		return nil, nil, fmt.Errorf("%s sent no valid list of %s", r.host, what)
	}
	return page.Tags, nextQuery(resp.Header), nil
}

// nextQuery returns the query in the header Link, or nil. Host and path are ignored, so that the login stays with the registry.
func nextQuery(header http.Header) url.Values {
	for link := range strings.SplitSeq(strings.Join(header.Values("Link"), ","), ",") {
		target, parameters, _ := strings.Cut(link, ";")
		u, err := url.Parse(strings.Trim(target, " <>"))
		if err == nil && strings.Contains(parameters, "next") {
			return u.Query()
		}
	}
	return nil
}

// get returns a successful response. It answers one challenge.
func (r *repository) get(ctx context.Context, address, what string) (*http.Response, error) {
	for challenged := false; ; challenged = true {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
		if err != nil {
			return nil, err
		}
		if granted := r.authorization(); granted != "" {
			req.Header.Set("Authorization", granted)
		}
		resp, err := r.send(req)
		if err != nil || resp.StatusCode == http.StatusOK {
			return resp, err
		}
		var refused error = newRefusal(resp, what, r.login())
		if challenged || !isChallenge(req, resp) {
			return nil, refused
		}
		if retry, err := r.answer(ctx, resp.Header); !retry {
			return nil, cmp.Or(err, refused)
		}
	}
}
