package nodeservice

import (
	"context"
	"errors"
	"strings"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumes/inplace"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

// InspectDirectory implements internalv1.NodeServer.
func (v Volumes) InspectDirectory(_ context.Context, r *internalv1.InspectDirectoryRequest) (*internalv1.InspectDirectoryResponse, error) {
	if err := podspec.CheckDirectory(r.GetPath()); err != nil {
		return nil, apierr.BadField("path", "%v", err)
	}
	if r.GetProgressOnly() {
		return &internalv1.InspectDirectoryResponse{ArrivedBytes: v.Directories.Arrived(r.GetPath())}, nil
	}
	state, obstacle := v.Directories.Inspect(r.GetPath(), r.GetStoppedPods())
	resp := &internalv1.InspectDirectoryResponse{HasData: state.HasData, Mount: state.Mount, RoomBytes: state.Room}
	if obstacle != nil {
		resp.Obstacle = strings.ToValidUTF8(obstacle.Error(), "?")
	}
	return resp, nil
}

// formerDirectories describes the directories that restores have replaced.
func (v Volumes) formerDirectories() (reports []points.Report) {
	if v.Directories == nil {
		return nil
	}
	for _, former := range v.Directories.List() {
		r := points.Report{
			Form:   points.Volume,
			Handle: former.ID,
			Stamp:  former.Stamp,
			Suffix: claims.ReplacedSuffix,
			Time:   former.Time,
			Bytes:  former.Bytes,
		}
		if former.Expires {
			r.Form = points.Trash
		}
		reports = append(reports, r)
	}
	return reports
}

// CopyDirectory implements internalv1.NodeServer.
func (v Volumes) CopyDirectory(ctx context.Context, r *internalv1.CopyDirectoryRequest) (*internalv1.CopyDirectoryResponse, error) {
	if err := podspec.CheckDirectory(r.GetPath()); err != nil {
		return nil, apierr.BadField("path", "%v", err)
	}
	if !r.GetValidateOnly() {
		return &internalv1.CopyDirectoryResponse{}, v.Directories.Copy(ctx, r.GetId(), r.GetPath(), r.GetStamp())
	}
	err := v.Directories.CheckCopy(ctx, r.GetPath())
	if obstacle, leftOut := errors.AsType[inplace.NoCopyError](err); leftOut {
		return &internalv1.CopyDirectoryResponse{Obstacle: strings.ToValidUTF8(obstacle.Error(), "?")}, nil
	}
	return &internalv1.CopyDirectoryResponse{}, err
}

// ExpireDirectoryCopy implements internalv1.NodeServer.
func (v Volumes) ExpireDirectoryCopy(
	ctx context.Context, r *internalv1.ExpireDirectoryCopyRequest,
) (*internalv1.ExpireDirectoryCopyResponse, error) {
	return &internalv1.ExpireDirectoryCopyResponse{}, v.Directories.ExpireCopy(ctx, r.GetId())
}
