// Package routepages reads all pages of Routes.ListRoutes.
package routepages

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// maxAttempts limits the lists that are begun while the routes keep changing.
const maxAttempts = 3

// All returns the pages of a namespace as one response. The empty namespace stands for all.
func All(ctx context.Context, client wherryv1.RoutesClient, namespace string) (all *wherryv1.ListRoutesResponse, err error) {
	for range maxAttempts {
		all, err = read(ctx, client, namespace)
		if status.Code(err) != codes.Aborted {
			break
		}
	}
	return all, err
}

func read(ctx context.Context, client wherryv1.RoutesClient, namespace string) (*wherryv1.ListRoutesResponse, error) {
	all := &wherryv1.ListRoutesResponse{}
	for {
		page, err := client.ListRoutes(ctx, &wherryv1.ListRoutesRequest{Namespace: namespace, PageToken: all.NextPageToken})
		if err != nil {
			return nil, err
		}
		proto.Merge(all, page)
		all.NextPageToken = page.GetNextPageToken()
		if all.NextPageToken == "" {
			return all, nil
		}
	}
}
