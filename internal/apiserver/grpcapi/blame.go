package grpcapi

import (
	"errors"
	"strconv"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// The API server refuses some requests as Kubernetes does, without a field. The functions here name the field of the gRPC request.

// blame names a field in a bad request that has none.
func blame(field string, err error) error {
	if apierr.HasField(err) {
		return err
	}
	return apierr.InField(field, err)
}

// blameNamed is blame for a call that needs the name of an object.
func blameNamed(t api.Target, otherwise string, err error) error {
	if t.Name == "" {
		return blame("target.name", err)
	}
	return blame(otherwise, err)
}

// blamePatch is blame for Patch.
func blamePatch(t api.Target, err error) error {
	if errors.Is(err, apierr.ErrUnsupportedMediaType) {
		return blame("type", err)
	}
	return blameNamed(t, "patch", err)
}

// blameList is blame for a call about a collection.
func blameList(resourceVersion, pageToken string, selected bool, err error) error {
	_, malformed := strconv.ParseUint(resourceVersion, 10, 64)
	switch {
	case resourceVersion != "" && malformed != nil:
		return blame("resource_version", err)
	case pageToken != "":
		return blame("page_token", err)
	case selected:
		return blame("selection", err)
	default:
		return blame("target", err)
	}
}
