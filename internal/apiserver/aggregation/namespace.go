package aggregation

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	apidiscoveryv2 "k8s.io/api/apidiscovery/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Empty deletes, as user u, the objects that aggregated API servers store in a namespace. It returns the number
// found per resource; the caller repeats the call until nothing is found. It skips servers that are not known
// to store namespaced objects, so an unavailable metrics server is not an error.
func (a *APIs) Empty(ctx context.Context, u api.User, namespace string) (found map[string]int, failed error) {
	found = map[string]int{}
	all := a.served.Load()
	if all == nil {
		return found, nil
	}
	for _, s := range *all {
		for _, r := range s.Resources {
			if r.Scope != apidiscoveryv2.ScopeNamespace || !slices.Contains(r.Verbs, "list") || !slices.Contains(r.Verbs, "delete") {
				continue
			}
			n, err := a.deletePage(ctx, u, schema.GroupVersion{Group: s.Group, Version: s.Version}, namespace, r.Resource)
			if n > 0 {
				found[r.Resource+"."+s.Group] = n
			}
			if err != nil {
				failed = errors.Join(failed, fmt.Errorf("delete %s of APIService %s.%s: %w", r.Resource, s.Version, s.Group, err))
				break // do not wait for the same server again
			}
		}
	}
	return found, failed
}

// deletePage deletes the first page of objects of a resource and returns their number.
func (a *APIs) deletePage(ctx context.Context, u api.User, gv schema.GroupVersion, namespace, resource string) (int, error) {
	to, err := a.Find(ctx, gv.Group, gv.Version)
	if err != nil || to == nil || to.Service.Namespace == namespace { // the server is deleted with its namespace
		return 0, err
	}
	do := func(method, name string, query url.Values, into any) error {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		_, err := a.call(ctx, u, method, gv, "namespaces/"+namespace+"/"+resource+name, query, into)
		return apierr.IgnoreNotFound(err)
	}
	var list metav1.PartialObjectMetadataList
	// The page is small, because an answer may have only safejson.MaxItems items in all its lists.
	if err := do(http.MethodGet, "", url.Values{"limit": {"50"}}, &list); err != nil {
		return 0, apierr.Unavailable("%w", err) // the server's contents are unknown
	}
	for _, obj := range list.Items {
		if obj.DeletionTimestamp != nil {
			continue
		}
		if !pathSegment(obj.Name) {
			return len(list.Items), fmt.Errorf("the server lists an object with the invalid name %q", obj.Name)
		}
		if err := do(http.MethodDelete, "/"+obj.Name, nil, &struct{}{}); err != nil {
			return len(list.Items), err
		}
	}
	return len(list.Items), nil
}
