package images

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/imagetag"
)

const (
	// maxCandidates limits the images that are looked at for each size of step. A registry may count each as a pull.
	maxCandidates = 10
	// oneRelease is how much older an image may be without counting as older. Projects rebuild all their versions together, in any order.
	oneRelease = 12 * time.Hour
	// firstBuildYear precedes all real dates of images. Reproducible builds claim 1970 or 1980.
	firstBuildYear = 2013
)

// build is what decides whether an image is an update.
type build struct {
	// runs means that the image exists, and suits the node.
	runs    bool
	created time.Time
}

func (b build) isOlderThan(t time.Time) bool {
	return b.created.Year() >= firstBuildYear && b.created.Add(oneRelease).Before(t)
}

// NewerTags returns the newest major, minor and patch version of ref among tags. It passes over images that the node cannot run,
// and images that are older than running, a container's imageID. truncated means that it has given up a search.
func (s *Store) NewerTags(
	ctx context.Context, ref, running string, tags []string, creds ...Auth,
) (newer []string, truncated bool, _ error) {
	name, err := ParseReference(ref)
	if err != nil {
		return nil, false, err
	}
	successors := imagetag.Successors(name.Tag, tags)
	if len(successors) == 0 {
		return nil, false, nil
	}
	search := tagSearch{store: s, current: name, creds: creds}
	if search.since, err = search.createdOf(ctx, running); err != nil {
		return nil, false, err
	}
	for _, step := range []imagetag.Step{imagetag.Major, imagetag.Minor, imagetag.Patch} {
		tag, gaveUp, err := search.first(ctx, step, successors[step])
		if err != nil {
			return newer, truncated, err
		}
		if tag != "" {
			newer = append(newer, tag)
		}
		truncated = truncated || gaveUp
	}
	return newer, truncated, nil
}

// tagSearch looks for the successors of one image, which was built at the time since.
type tagSearch struct {
	store   *Store
	current Reference
	creds   []Auth
	since   time.Time
}

// createdOf returns the date of the running image or, if the node lacks that, of the current tag.
func (s tagSearch) createdOf(ctx context.Context, running string) (time.Time, error) {
	if r := s.store.catalog.snapshot().find(running); r != nil {
		return r.Created, nil
	}
	b, err := s.describe(ctx, s.current.Tag)
	return b.created, err
}

// first returns the first of the candidates that is an update, or "".
func (s tagSearch) first(ctx context.Context, step imagetag.Step, candidates []string) (tag string, gaveUp bool, _ error) {
	isCut := len(candidates) == imagetag.MaxSuccessors
	for looked := 0; len(candidates) > 0 && looked < maxCandidates; looked++ {
		tag := candidates[0]
		candidates = candidates[1:]
		switch b, err := s.describe(ctx, tag); {
		case err != nil:
			return "", false, err
		case !b.runs:
		case !b.isOlderThan(s.since):
			return tag, false, nil
		case step != imagetag.Patch: // a former numbering may have left hundreds of tags, which are older still
			candidates = slices.DeleteFunc(candidates, func(other string) bool { return imagetag.SameSeries(tag, other) })
		}
	}
	return "", isCut || len(candidates) > 0, nil
}

func (s tagSearch) describe(ctx context.Context, tag string) (b build, err error) {
	name := s.current
	name.Tag = tag
	err = s.store.puller.ask(name, s.creds, func(repo *repository) (err error) {
		b, err = s.store.tags.describe(ctx, repo, tag)
		return err
	})
	return b, apierr.IgnoreNotFound(err) // lists have tags whose images are gone
}

// describe reads the image of the repository's tag. A known digest costs only a HEAD request.
func (t *tagReader) describe(ctx context.Context, repo *repository, tag string) (build, error) {
	digest, err := repo.digest(ctx)
	if err != nil {
		return build{}, err
	}
	t.mu.Lock()
	b, known := t.builds[digest]
	t.mu.Unlock()
	if known {
		return b, nil
	}
	raw, err := repo.manifest(ctx, tag)
	if err != nil {
		return build{}, err
	}
	switch image, err := t.cfg.platform().assemble(ctx, raw, repo.document); {
	case err == nil:
		b = build{runs: true, created: *cmp.Or(image.config.Created, &time.Time{})}
	case !errors.Is(err, errWrongPlatform) && !errors.Is(err, errObsoleteFormat):
		return build{}, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.builds == nil || len(t.builds) >= maxFollowed*maxCandidates {
		t.builds = map[string]build{}
	}
	t.builds[digestOf(raw)] = b
	return b, nil
}
