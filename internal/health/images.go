package health

import (
	"strings"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/health/alerts"
	"github.com/wherry-project/wherry/internal/health/imageupdates"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/store"
)

// CheckImages implements wherryv1.StatusServer.
func (s *Server) CheckImages(request *wherryv1.CheckImagesRequest, out wherryv1.Status_CheckImagesServer) error {
	ctx := out.Context()
	user, err := s.Identify(ctx)
	if err != nil {
		return err
	}
	if !request.GetValidateOnly() {
		// A check holds a version of the state for minutes, so a user's further checks wait without one.
		unlock, err := s.imageChecks.Lock(ctx, user.QuotaName())
		if err != nil {
			return err
		}
		defer unlock()
	}
	mayRead, err := s.rights(ctx)
	if err != nil {
		return err
	}
	// A namespace that the user cannot see would seem to be up to date.
	if namespace := request.GetNamespace(); namespace != "" {
		if err := s.Authorize(user, api.Target{Group: "apps", Resource: "deployments", Namespace: namespace}, "list"); err != nil {
			return err
		}
	}
	if request.GetValidateOnly() {
		return s.Images.Validate(ctx, request.GetNamespace())
	}
	mayChange := func(key api.Key) bool {
		resource, group, _ := strings.Cut(key.Resource, ".")
		target := api.Target{Group: group, Resource: resource, Namespace: key.Namespace, Name: key.Name}
		return s.Authorize(user, target, "patch") == nil || s.Authorize(user, target, "update") == nil
	}
	return s.Images.Check(ctx, request.GetNamespace(), imageupdates.Rights{Read: mayRead, Change: mayChange}, out.Send)
}

// imageUpdates returns what the daily check has found in the view's namespaces.
func (v statusView) imageUpdates(snap *store.Snapshot) ([]*wherryv1.ImageUpdate, error) {
	return imageupdates.Stored(snap, func(key api.Key) bool { return v.shows(key.Resource, key.Namespace) })
}

// imagesNote returns the weekly message about newer images, or nil.
func imagesNote(snap *store.Snapshot) (*alerts.Change, error) {
	headline, list, err := imageupdates.Summary(snap)
	if err != nil || headline == "" {
		return nil, err
	}
	return &alerts.Change{
		Object:   report.Name(&wherryv1.Subject{Kind: "Cluster"}),
		Severity: alerts.Note,
		Reason:   "ImageUpdates",
		Cause:    "the daily check has found " + headline,
		Affects:  list,
		Advice:   "To see the details, run",
		Remedy:   "wherry image outdated -A",
	}, nil
}
