package inventory

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/internal/api"
)

// builtInResources lists what is read of Kubernetes' own groups. Secrets are never asked for.
const builtInResources = `namespaces configmaps services pods replicationcontrollers persistentvolumes persistentvolumeclaims
	deployments statefulsets daemonsets replicasets jobs cronjobs ingresses ingressclasses networkpolicies storageclasses runtimeclasses`

// ReadCluster adds the objects of a cluster, by GET requests only. It fails only if the cluster does not say what it serves, or if
// ctx ends.
func (v *Inventory) ReadCluster(ctx context.Context, config *rest.Config) error {
	v.Live = true
	config = rest.CopyConfig(config)
	config.Timeout = 30 * time.Second
	config.QPS = -1 // one list at a time
	config.WarningHandler = rest.NoWarnings{}
	resources, err := v.discover(config)
	if err != nil {
		return err
	}
	client, err := dynamic.NewForConfig(config)
	if err != nil {
		return err
	}
	for _, resource := range resources {
		name := resource.GroupResource().String()
		switch err := v.list(ctx, client.Resource(resource)); {
		case ctx.Err() != nil:
			return fmt.Errorf("list %s: %w", name, ctx.Err())
		case apierrors.IsForbidden(err):
			v.addGap(name, "the account may not list this in all namespaces; give it a ClusterRole with the verb list")
		case err != nil:
			v.addGap(name, "%v; repeat the check when `kubectl get -A` can list this", err)
		}
	}
	return nil
}

func (v *Inventory) discover(config *rest.Config) (resources []schema.GroupVersionResource, err error) {
	client, err := discovery.NewDiscoveryClientForConfig(config)
	if err != nil {
		return nil, err
	}
	lists, err := client.ServerPreferredResources()
	if partial, ok := errors.AsType[*discovery.ErrGroupDiscoveryFailed](err); ok {
		for group := range partial.Groups {
			v.addGap(group.String(), "this API does not answer; repair or delete its APIService")
		}
	} else if err != nil {
		return nil, err
	}
	for _, list := range lists {
		group, err := schema.ParseGroupVersion(list.GroupVersion)
		if err != nil {
			return nil, err
		}
		for _, r := range list.APIResources {
			if slices.Contains(r.Verbs, "list") && isWanted(group.Group, r.Name) {
				resources = append(resources, group.WithResource(r.Name))
			}
		}
	}
	return resources, nil
}

// IsBuiltIn reports whether an API group is Kubernetes' own.
func IsBuiltIn(group string) bool {
	others := []string{"apiextensions.k8s.io", "apiregistration.k8s.io", "metrics.k8s.io"}
	return scheme.Scheme.IsGroupRegistered(group) || slices.Contains(others, group)
}

func isWanted(group, resource string) bool {
	if strings.HasSuffix(group, "metrics.k8s.io") {
		return false
	}
	return !IsBuiltIn(group) || slices.Contains(strings.Fields(builtInResources), resource)
}

func (v *Inventory) list(ctx context.Context, client dynamic.ResourceInterface) error {
	options := metav1.ListOptions{Limit: 250}
	for {
		page, err := client.List(ctx, options)
		if err != nil {
			return err
		}
		for _, item := range page.Items {
			if repeatsOwner(&item) {
				continue
			}
			item.SetManagedFields(nil)
			obj := &api.Dynamic{}
			if _, err := obj.SetMap(item.Object); err != nil {
				return err
			}
			v.Objects = append(v.Objects, obj)
		}
		options.Continue = page.GetContinue()
		if options.Continue == "" {
			return nil
		}
	}
}

// repeatsOwner reports whether an object is made from the pod template of a workload, which is read too.
func repeatsOwner(obj *unstructured.Unstructured) bool {
	owner := metav1.GetControllerOf(obj)
	if owner == nil || !slices.Contains([]string{"Pod", "ReplicaSet", "Job"}, obj.GetKind()) {
		return false
	}
	return owner.APIVersion == "apps/v1" || owner.APIVersion == "batch/v1"
}
