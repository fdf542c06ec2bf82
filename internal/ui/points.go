package ui

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

const (
	// maxPoints limits the restore points on a page, and maxHistory the bytes of their list.
	maxPoints  = 500
	maxHistory = 64 << 20
)

// restorePoints is the page of a namespace.
type restorePoints struct {
	// Listed is false if the cluster has not answered.
	Listed bool
	// Project is the Compose project that has the namespace, if any.
	Project string
	Rows    [][]string
	Away    []*wherryv1.UnavailablePlace
	Omitted []*wherryv1.OmittedPath
	Restore *remedy.Remedy
}

func namespacePage(ctx context.Context, v *view, r *http.Request) any {
	request := &wherryv1.ListRestorePointsRequest{Namespace: r.PathValue("name")}
	resp, err := v.clients.History.ListRestorePoints(ctx, request, grpc.MaxCallRecvMsgSize(maxHistory))
	if errors.Is(err, apierr.ErrForbidden) {
		return nil
	}
	v.noteError(err)
	page := restorePoints{
		Listed:  err == nil,
		Away:    resp.GetUnavailablePlaces(),
		Omitted: resp.GetOmittedPaths(),
		Restore: remedy.Wherry(request.GetNamespace(), "restore --to POINT"),
	}
	if p := v.projectIn(request.GetNamespace()); p.GetOwnNamespace() {
		page.Project = p.GetName()
		page.Restore = page.Restore.Below(remedy.Compose(p.GetName(), p.GetNamespace(), true))
	}
	for i, p := range resp.GetPoints() {
		if i == maxPoints {
			v.note(fmt.Sprintf("only the newest %d points are shown; `wherry history` lists all", maxPoints))
			break
		}
		page.Rows = append(page.Rows, report.PointRow(p))
	}
	return page
}
