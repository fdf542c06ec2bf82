package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"path"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/unserved"
)

// listCustom reads a custom resource in all namespaces. If the user may not, it reads the routes of the namespace that is shown.
func (o *ingressObjects) listCustom(ctx context.Context, kube kubernetes.Interface, name string) error {
	resource := schema.ParseGroupResource(name)
	versions, err := o.versionsOf(ctx, kube, resource.Group)
	if err != nil {
		return err
	}
	for _, version := range versions { // an older copy of the definitions has some kinds only in older versions
		var list struct{ Items []*api.Dynamic }
		base := path.Join("/apis", version.GroupVersion)
		err := getJSON(ctx, kube, path.Join(base, resource.Resource), &list)
		if apierrors.IsForbidden(err) {
			o.gatewaysHidden = true
			if o.namespace != metav1.NamespaceAll && slices.Contains(unserved.RouteResources(), name) {
				err = getJSON(ctx, kube, path.Join(base, "namespaces", o.namespace, resource.Resource), &list)
			}
		}
		switch {
		case err == nil || apierrors.IsForbidden(err):
			o.custom[name] = list.Items
			return nil
		case !apierrors.IsNotFound(err):
			return fmt.Errorf("list %s: %w", name, err)
		}
	}
	return nil
}

// versionsOf returns the versions of an API group, the most stable first, or none if the cluster lacks the group.
func (o *ingressObjects) versionsOf(
	ctx context.Context, kube kubernetes.Interface, name string,
) ([]metav1.GroupVersionForDiscovery, error) {
	if versions, known := o.versions[name]; known {
		return versions, nil
	}
	var group metav1.APIGroup
	if err := getJSON(ctx, kube, "/apis/"+name, &group); err != nil && !apierrors.IsNotFound(err) && !apierrors.IsForbidden(err) {
		return nil, fmt.Errorf("discover %s: %w", name, err)
	}
	o.versions[name] = group.Versions
	return group.Versions, nil
}

func getJSON(ctx context.Context, kube kubernetes.Interface, location string, into any) error {
	body, err := kube.Discovery().RESTClient().Get().AbsPath(location).SetHeader("Accept", "application/json").DoRaw(ctx)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, into)
}
