package nodeservice

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/base/imagetag"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

const (
	// The time limits of the two questions to a registry.
	resolveTagTimeout = time.Minute
	listTagsTimeout   = 8 * time.Minute
)

// ResolveTag implements internalv1.NodeServer.
func (s Images) ResolveTag(ctx context.Context, r *internalv1.ResolveTagRequest) (*internalv1.ResolveTagResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, resolveTagTimeout)
	defer cancel()
	tag, err := s.Store.ResolveTag(ctx, r.GetReference(), r.GetRunning(), wellFormedLogins(r.GetDockerConfigs())...)
	if err != nil {
		return &internalv1.ResolveTagResponse{Failure: registryFailure(err)}, nil
	}
	return &internalv1.ResolveTagResponse{Digest: tag.Digest, Moved: tag.Moved, RunningDigest: tag.Running}, nil
}

// FindNewerTags implements internalv1.NodeServer.
func (s Images) FindNewerTags(ctx context.Context, r *internalv1.FindNewerTagsRequest) (*internalv1.FindNewerTagsResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, listTagsTimeout)
	defer cancel()
	logins := wellFormedLogins(r.GetDockerConfigs())
	patterns := map[string]bool{}
	for _, use := range r.GetTags() {
		patterns[imagetag.Pattern(use.GetTag())] = true
	}
	mayFollow := func(tag string) bool { return patterns[imagetag.Pattern(tag)] && imagetag.IsVersion(tag) }
	var versions []string
	visit := func(page []string) { versions = append(versions, filter.Slice(page, mayFollow)...) }
	truncated, err := s.Store.ListTags(ctx, r.GetRepository(), visit, logins...)
	if err != nil {
		return &internalv1.FindNewerTagsResponse{Failure: registryFailure(err)}, nil
	}
	out := &internalv1.FindNewerTagsResponse{Truncated: truncated}
	for _, use := range r.GetTags() {
		newer, truncated, err := s.Store.NewerTags(ctx, r.GetRepository()+":"+use.GetTag(), use.GetRunning(), versions, logins...)
		out.Newer = append(out.Newer, &internalv1.NewerTags{Tags: newer})
		out.Truncated = out.Truncated || truncated
		if err != nil {
			out.Failure = registryFailure(err)
			break
		}
	}
	return out, nil
}

// wellFormedLogins returns the logins that a pod would get from pull secrets with the given contents.
func wellFormedLogins(dockerConfigs [][]byte) []images.Auth {
	var logins []images.Auth
	for _, config := range dockerConfigs {
		auths, _ := images.ParseLogins(config, "") // the pod's Events report a malformed entry
		logins = append(logins, auths...)
	}
	return logins
}

func registryFailure(err error) *internalv1.RegistryFailure {
	return &internalv1.RegistryFailure{
		Message:           strings.ToValidUTF8(fmt.Sprintf("%.1000s", err), "?"),
		RateLimited:       errors.Is(err, apierr.ErrTooManyRequests),
		RetryAfterSeconds: int64(images.RetryAfter(err) / time.Second),
		Unavailable:       errors.Is(err, apierr.ErrUnavailable) || errors.Is(err, apierr.ErrTimeout),
		Local:             errors.Is(err, images.ErrLocal),
	}
}
