package nodeservice

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/imagetag"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

const (
	// The time limits of the two questions to a registry.
	resolveTagTimeout = time.Minute
	listTagsTimeout   = 2 * time.Minute
)

// ResolveTag implements wherryv1.NodeServer.
func (s Images) ResolveTag(ctx context.Context, r *wherryv1.ResolveTagRequest) (*wherryv1.ResolveTagResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, resolveTagTimeout)
	defer cancel()
	tag, err := s.Store.ResolveTag(ctx, r.GetReference(), r.GetRunning(), wellFormedLogins(r.GetDockerConfigs())...)
	if err != nil {
		return &wherryv1.ResolveTagResponse{Failure: registryFailure(err)}, nil
	}
	return &wherryv1.ResolveTagResponse{Digest: tag.Digest, Moved: tag.Moved, RunningDigest: tag.Running}, nil
}

// FindNewerTags implements wherryv1.NodeServer.
func (s Images) FindNewerTags(ctx context.Context, r *wherryv1.FindNewerTagsRequest) (*wherryv1.FindNewerTagsResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, listTagsTimeout)
	defer cancel()
	newest := map[string][]string{}
	visit := func(page []string) {
		for _, tag := range r.GetTags() {
			newest[tag] = imagetag.Find(tag, slices.Concat(newest[tag], page)).Tags()
		}
	}
	truncated, err := s.Store.ListTags(ctx, r.GetRepository(), visit, wellFormedLogins(r.GetDockerConfigs())...)
	if err != nil {
		return &wherryv1.FindNewerTagsResponse{Failure: registryFailure(err)}, nil
	}
	out := &wherryv1.FindNewerTagsResponse{Truncated: truncated}
	for _, tag := range r.GetTags() {
		out.Tags = append(out.Tags, newest[tag]...)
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

func registryFailure(err error) *wherryv1.RegistryFailure {
	return &wherryv1.RegistryFailure{
		Message:           strings.ToValidUTF8(fmt.Sprintf("%.1000s", err), "?"),
		RateLimited:       errors.Is(err, apierr.ErrTooManyRequests),
		RetryAfterSeconds: int64(images.RetryAfter(err) / time.Second),
		Unavailable:       errors.Is(err, apierr.ErrUnavailable) || errors.Is(err, apierr.ErrTimeout),
		Local:             errors.Is(err, images.ErrLocal),
	}
}
