package manifests

import (
	"context"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/settings"
)

// protected returns the resources whose deletion can destroy data.
func protected() []string {
	return []string{"persistentvolumeclaims", "persistentvolumes", "namespaces", "customresourcedefinitions.apiextensions.k8s.io"}
}

// remove deletes an object of the inventory if it still belongs to this member. Protected objects only lose their annotations.
func (s *syncer) remove(ctx context.Context, key api.Key) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("%s is in no file, but was not removed: %w", key, err)
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if err := s.API.Codec().Catalog().Sync(ctx); err != nil {
		return err
	}
	resource := schema.ParseGroupResource(key.Resource)
	k, ok := s.API.Kinds().Resource(resource.Group, "", resource.Resource)
	if !ok {
		return nil // deleted with its definition
	}
	obj, err := s.get(ctx, k, key.Namespace, key.Name)
	if err != nil || obj == nil {
		return err
	}
	recreated := obj.GetUID() != s.inventory.objects[key]
	takenOver := obj.GetAnnotations()[MemberAnnotation] != s.Member
	if recreated || takenOver {
		return nil // a member removes only the object that it has applied and still owns
	}
	merge := func(patch string) error {
		_, err := s.API.Patch(ctx, s.user, target(k, key.Namespace, key.Name), types.MergePatchType, []byte(patch), api.WriteOptions{})
		return err
	}
	if key == settings.Key { // other settings, such as api-address, must stay
		return s.releaseFields(ctx, k, obj, s.Member)
	} else if slices.Contains(protected(), key.Resource) {
		if err := merge(fmt.Sprintf(`{"metadata":{"annotations":{%q:null,%q:null}}}`, MemberAnnotation, hashAnnotation)); err != nil {
			return err
		}
		s.Event(corev1.EventTypeNormal, "ManifestRemoved", fmt.Sprintf("%s is in no file, and stays until you delete it", key))
		return nil
	}
	if _, ok := obj.(*appsv1.StatefulSet); ok { // its controller then releases the claims
		if err := merge(`{"spec":{"persistentVolumeClaimRetentionPolicy":{"whenDeleted":"Retain"}}}`); err != nil {
			return err
		}
	}
	if err := s.checkCascade(ctx, obj.GetUID()); err != nil {
		return err
	}
	o := metav1.NewPreconditionDeleteOptions(string(obj.GetUID()))
	o.PropagationPolicy = new(metav1.DeletePropagationBackground)
	if _, err := s.API.Delete(ctx, s.user, target(k, key.Namespace, key.Name), *o); err != nil {
		return apierr.IgnoreNotFound(err)
	}
	s.Log.Info("object of a removed manifest deleted", "object", key)
	s.Event(corev1.EventTypeNormal, "ManifestRemoved", fmt.Sprintf("deleted %s, since it is in no file", key))
	return nil
}

// checkCascade returns an error if the garbage collector could delete a protected object after the object with the given UID.
func (s *syncer) checkCascade(ctx context.Context, uid types.UID) error {
	visited := map[types.UID]bool{}
	for _, resource := range protected() {
		k, ok := s.API.Kinds().ByKey(resource)
		if !ok {
			continue
		}
		page, err := s.API.List(ctx, s.user, target(k, "", ""), api.ListOptions{})
		if err != nil {
			return err
		}
		for _, r := range page.Records {
			if len(r.Index.Owners) == 0 {
				continue
			}
			obj, err := s.API.Codec().Decode(r)
			if err != nil {
				return err
			}
			if owned, err := s.ownedBy(ctx, obj, uid, visited); err != nil {
				return err
			} else if owned {
				return fmt.Errorf("that would also delete %s: use `wherry delete` to remove both", k.Key(r.Namespace, r.Name))
			}
		}
	}
	return nil
}

// ownedBy reports whether a chain of owner references leads from obj to uid. It does not follow references to pods: the
// claim of an ephemeral volume ends with its pod in any case.
func (s *syncer) ownedBy(ctx context.Context, obj api.Object, uid types.UID, visited map[types.UID]bool) (bool, error) {
	for _, ref := range obj.GetOwnerReferences() {
		gvk := schema.FromAPIVersionAndKind(ref.APIVersion, ref.Kind)
		if gvk == corev1.SchemeGroupVersion.WithKind("Pod") || visited[ref.UID] {
			continue
		} else if ref.UID == uid {
			return true, nil
		}
		visited[ref.UID] = true
		all := s.API.Kinds().All()
		i := slices.IndexFunc(all, func(k *api.Kind) bool { return k.GVK().GroupKind() == gvk.GroupKind() && !k.Computed })
		if i < 0 {
			continue
		}
		owner, err := s.get(ctx, all[i], obj.GetNamespace(), ref.Name)
		if err != nil {
			return false, err
		} else if owner == nil {
			continue
		}
		if owned, err := s.ownedBy(ctx, owner, uid, visited); owned || err != nil {
			return owned, err
		}
	}
	return false, nil
}
