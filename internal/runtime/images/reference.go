package images

import (
	"fmt"
	"strings"

	"github.com/distribution/reference"
)

// Reference is the complete name of an image. For busybox it is docker.io/library/busybox:latest.
type Reference struct {
	Registry   string // docker.io, registry.example:5000
	Repository string // library/busybox
	Tag        string // empty only if there is a Digest
	Digest     string // sha256:…; takes precedence over Tag
}

const (
	// maxNameLength limits complete names, which all users of an image see. The grammar does not limit the registry.
	maxNameLength = 512
	digestLength  = len("@sha256:") + 64
)

// ParseReference completes the name s as Docker does. Its error wraps ErrInvalidName and describes
// the problem.
func ParseReference(s string) (Reference, error) {
	if len(s) > maxNameLength { // the regular expressions take a second for a megabyte
		return Reference{}, nameTooLong(s)
	}
	named, err := reference.ParseNormalizedNamed(s)
	if err != nil {
		return Reference{}, fmt.Errorf("%w %q: %w", ErrInvalidName, s, err)
	}
	r := Reference{Registry: reference.Domain(named), Repository: reference.Path(named)}
	if t, ok := named.(reference.Tagged); ok {
		r.Tag = t.Tag()
	}
	if d, ok := named.(reference.Digested); ok {
		r.Digest = d.Digest().String()
		if !strings.HasPrefix(r.Digest, "sha256:") {
			return Reference{}, fmt.Errorf("%w %q: only sha256 digests are supported", ErrInvalidName, s)
		}
	}
	if r.Tag == "" && r.Digest == "" {
		r.Tag = "latest"
	}
	if max(len(r.String()), len(r.Name())+digestLength) > maxNameLength { // a pull also records the name with its digest
		return Reference{}, nameTooLong(s)
	}
	return r, nil
}

func nameTooLong(s string) error {
	return fmt.Errorf("%w %.*q: with its tag or digest it has more than %d bytes", ErrInvalidName, maxNameLength, s, maxNameLength)
}

// Name returns registry and repository.
func (r Reference) Name() string { return r.Registry + "/" + r.Repository }

// String returns the complete name.
func (r Reference) String() string {
	s := r.Name()
	if r.Tag != "" {
		s += ":" + r.Tag
	}
	if r.Digest != "" {
		s += "@" + r.Digest
	}
	return s
}

// tagged returns the name with its tag, or "" if it is pinned by digest.
func (r Reference) tagged() string {
	if r.Digest != "" || r.Tag == "" {
		return ""
	}
	return r.Name() + ":" + r.Tag
}

// exact returns the name with its digest if it has one, and otherwise with its tag.
func (r Reference) exact() string {
	if r.Digest != "" {
		return r.Name() + "@" + r.Digest
	}
	return r.tagged()
}
