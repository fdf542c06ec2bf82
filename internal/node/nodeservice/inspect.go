package nodeservice

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

// progressEvery is the interval between two reports of a pull's progress.
const progressEvery = 500 * time.Millisecond

// InspectImage implements internalv1.NodeServer.
func (s Images) InspectImage(r *internalv1.NodeInspectImageRequest, stream internalv1.Node_InspectImageServer) error {
	ref := r.GetReference()
	onlyLooks := r.GetPull() == wherryv1.ImagePull_IMAGE_PULL_UNSPECIFIED
	if onlyLooks && s.Store.Awaits(ref) && !r.GetValidateOnly() { // the name may still lead to an image that was pulled before the import
		if _, err := s.Store.FetchImport(stream.Context(), ref, false); err != nil {
			s.Log.Warn("fetch imported image failed", "image", ref, "err", err)
		}
		s.Changed.Send()
	}
	if !onlyLooks {
		logins, err := parseLogins(r.GetDockerConfigs())
		if err != nil {
			return err
		}
		if err := checkName(ref); err != nil || r.GetValidateOnly() {
			return err
		}
		img, err := s.obtainWithProgress(r, logins, stream)
		if err != nil {
			return s.failed(apierr.InField("reference", err))
		}
		ref = img.ID // another pull may move the tag
	}
	d, err := s.Store.Inspect(ref)
	if errors.Is(err, apierr.ErrNotFound) && s.Store.Awaits(ref) { // the name is not free
		return apierr.New(apierr.ErrConflict, "%s is an imported image, which no node can provide now", ref)
	}
	if err != nil || r.GetValidateOnly() {
		return s.failed(err)
	}
	return stream.Send(&internalv1.NodeInspectImageResponse{Image: imageDetails(d, r.GetReference())})
}

// obtainWithProgress calls obtain, and reports its progress. It sends nothing once it has returned.
func (s Images) obtainWithProgress(
	r *internalv1.NodeInspectImageRequest, logins []images.Auth, stream internalv1.Node_InspectImageServer,
) (images.Image, error) {
	var group sync.WaitGroup
	defer group.Wait()
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	group.Go(func() {
		for tick := time.Tick(progressEvery); wake.Wait(ctx, nil, tick); {
			done, total := s.Store.Progress(r.GetReference())
			if total > 0 && stream.Send(&internalv1.NodeInspectImageResponse{DoneBytes: done, TotalBytes: total}) != nil {
				return // the stream's context ends too
			}
		}
	})
	return s.obtain(ctx, r, logins)
}

func parseLogins(dockerConfigs [][]byte) ([]images.Auth, error) {
	var logins []images.Auth
	for i, config := range dockerConfigs {
		auths, err := images.ParseLogins(config, "")
		if err != nil {
			return nil, apierr.BadField(fmt.Sprintf("docker_configs[%d]", i), "%v", err)
		}
		logins = append(logins, auths...)
	}
	return logins, nil
}

// obtain returns the image that a pod with the logins and the request's pull policy would get.
func (s Images) obtain(ctx context.Context, r *internalv1.NodeInspectImageRequest, logins []images.Auth) (images.Image, error) {
	ref := r.GetReference()
	if r.GetPull() == wherryv1.ImagePull_IMAGE_PULL_MISSING {
		if s.Store.Awaits(ref) {
			defer s.Changed.Send()
			return s.Store.FetchImport(ctx, ref, false)
		}
		if img, ok := s.Store.Lookup(ref); ok && s.Store.Permits(img, logins...) {
			return img, nil
		}
	}
	defer s.Changed.Send()
	return s.Store.Pull(ctx, ref, logins...)
}

// imageDetails returns the details of an image in their API form.
func imageDetails(d images.Details, ref string) *wherryv1.ImageDetails {
	c := d.Config
	out := &wherryv1.ImageDetails{
		Image:        nodeImage(d.Image, ref),
		Os:           d.OS,
		Architecture: d.Architecture,
		Variant:      d.Variant,
		User:         c.User,
		Entrypoint:   c.Entrypoint,
		Cmd:          c.Cmd,
		Env:          c.Env,
		WorkingDir:   c.WorkingDir,
		ExposedPorts: c.ExposedPorts,
		Volumes:      c.Volumes,
		StopSignal:   c.StopSignal,
		Labels:       d.Labels,
		Shell:        d.Shell,
	}
	if h := d.Healthcheck; h != nil {
		out.Healthcheck = &wherryv1.ImageHealthcheck{
			Test:          h.Test,
			Interval:      durationOrNil(h.Interval),
			Timeout:       durationOrNil(h.Timeout),
			StartPeriod:   durationOrNil(h.StartPeriod),
			StartInterval: durationOrNil(h.StartInterval),
			Retries:       h.Retries,
		}
	}
	for _, u := range d.Users {
		out.Users = append(out.Users, &wherryv1.ImageUser{Name: u.Name, UserId: int64(u.ID), GroupId: int64(u.GID)})
	}
	for _, g := range d.Groups {
		out.Groups = append(out.Groups, &wherryv1.ImageGroup{Name: g.Name, GroupId: int64(g.ID)})
	}
	return out
}

// durationOrNil leaves out a time that the image does not set.
func durationOrNil(d time.Duration) *durationpb.Duration {
	if d == 0 {
		return nil
	}
	return durationpb.New(d)
}
