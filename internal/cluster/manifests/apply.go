package manifests

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

const (
	// MemberAnnotation names the member from whose manifest folder an object was applied.
	MemberAnnotation = "wherry.dev/manifest-member"
	// hashAnnotation identifies the text from which an object of a manifest folder was last applied.
	hashAnnotation = "wherry.dev/manifest-hash"
)

// missingKind returns the problem of an object whose kind the cluster does not store.
func missingKind(o object, kinds *api.Kinds) error {
	for _, k := range kinds.All() {
		if k.GVK().GroupKind() == o.gvk.GroupKind() && !k.Computed {
			return fmt.Errorf("%s: the cluster stores no kind %s in %s: change its apiVersion to %s", o.file, o.gvk.Kind,
				o.gvk.GroupVersion(), k.APIVersion())
		}
	}
	remedy := "add the definition"
	switch o.gvk.Group {
	case snapshots.Group:
		remedy = snapshots.InstallAdvice
	case gatewayv1.GroupName:
		remedy = "add the kinds of " + gatewayv1.GroupVersion.String() + " with `wherry ingress install-gateway-api`"
	}
	return fmt.Errorf("%s: the cluster stores no kind %s in %s: correct the file, or %s", o.file, o.gvk.Kind, o.gvk.GroupVersion(), remedy)
}

// applyAll applies the objects, and returns the file of each. complete is false if the key of an object is unknown.
func (s *syncer) applyAll(ctx context.Context, objects []object) (wanted map[api.Key]string, complete bool, problems []error) {
	order := func(o object) int {
		return -slices.Index([]string{"CustomResourceDefinition", "Namespace"}, o.gvk.Kind)
	}
	slices.SortStableFunc(objects, func(a, b object) int { return cmp.Compare(order(a), order(b)) })
	wanted = map[api.Key]string{}
	complete = true
	for _, o := range objects {
		k, ok := s.API.Kinds().ByGVK(o.gvk)
		if !ok || k.Unserved || k.Computed {
			complete = false
			problems = append(problems, missingKind(o, s.API.Kinds()))
			continue
		}
		o.namespace = cmp.Or(o.namespace, metav1.NamespaceDefault)
		if !k.Namespaced {
			o.namespace = ""
		}
		key := k.Stored().Key(o.namespace, o.name)
		if first := wanted[key]; first != "" {
			identical := func(other object) bool { return other.file == first && other.hash == o.hash } // such as a shared Namespace
			if first == o.file || !slices.ContainsFunc(objects, identical) {
				problems = append(problems, fmt.Errorf("%s: %s is also in %s: remove one of the two", o.file, key, first))
			}
			continue
		}
		wanted[key] = o.file
		if err := s.apply(ctx, k, key, o); err != nil {
			problems = append(problems, fmt.Errorf("%s: %s: %w", o.file, key, err))
		}
	}
	return wanted, complete, problems
}

// apply applies an object unless it is up to date, or belongs to another member.
func (s *syncer) apply(ctx context.Context, k *api.Kind, key api.Key, o object) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	present, err := s.get(ctx, k, o.namespace, o.name)
	if err != nil {
		return err
	}
	var owner, revision string
	if present != nil {
		owner = present.GetAnnotations()[MemberAnnotation]
		same := present.GetAnnotations()[hashAnnotation] == o.hash
		if owner == s.Member && same {
			s.inventory.set(key, present.GetUID())
			return nil
		}
		if owner != s.Member {
			ownedByOther, err := s.IsMember(ctx, owner)
			switch {
			case err != nil:
				return err
			case ownedByOther && same:
				return nil
			case ownedByOther: // two members would overwrite each other's version forever
				return fmt.Errorf("not applied, since member %s has applied a different version: change or remove the file there", owner)
			}
			revision = present.GetResourceVersion() // another member may adopt the object at the same time
		}
	}
	var u unstructured.Unstructured
	if err := u.UnmarshalJSON(o.body); err != nil {
		return err
	}
	meta := metav1.ObjectMeta{Annotations: u.GetAnnotations()}
	metav1.SetMetaDataAnnotation(&meta, MemberAnnotation, s.Member)
	metav1.SetMetaDataAnnotation(&meta, hashAnnotation, o.hash)
	u.SetAnnotations(meta.Annotations)
	u.SetNamespace(o.namespace)
	u.SetResourceVersion(revision)
	// Without force, two members that create the object at the same time conflict on MemberAnnotation.
	applied, err := s.patch(ctx, k, &u, s.Member, present != nil)
	if err != nil {
		return err
	}
	s.inventory.set(key, applied.GetUID())
	s.Log.Info("manifest applied", "file", o.file, "object", key)
	if owner != "" && owner != s.Member {
		return s.releaseFields(ctx, k, applied, owner)
	}
	return nil
}

// releaseFields removes the fields that only the folder of the given member has set.
func (s *syncer) releaseFields(ctx context.Context, k *api.Kind, obj api.Object, member string) error {
	var u unstructured.Unstructured
	u.SetGroupVersionKind(k.GVK())
	u.SetNamespace(obj.GetNamespace())
	u.SetName(obj.GetName())
	u.SetUID(obj.GetUID())
	_, err := s.patch(ctx, k, &u, member, false)
	return err
}

// patch makes a server-side apply for the folder of the given member.
func (s *syncer) patch(ctx context.Context, k *api.Kind, u *unstructured.Unstructured, member string, force bool) (api.Object, error) {
	body, err := json.Marshal(u.Object)
	if err != nil {
		return nil, err
	}
	o := api.WriteOptions{FieldManager: "manifests-" + member, Force: force, FieldValidation: api.ValidateStrict}
	v, err := s.API.Patch(ctx, s.user, target(k, u.GetNamespace(), u.GetName()), types.ApplyPatchType, body, o)
	if err != nil {
		return nil, err
	}
	return s.decode(v)
}

// get returns an object, or nil if it does not exist.
func (s *syncer) get(ctx context.Context, k *api.Kind, namespace, name string) (api.Object, error) {
	v, err := s.API.Get(ctx, s.user, target(k, namespace, name), api.GetOptions{})
	if errors.Is(err, apierr.ErrNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return s.decode(v)
}

func (s *syncer) decode(v api.Value) (api.Object, error) {
	if obj, ok := v.Object.(api.Object); ok {
		return obj, nil
	}
	return s.API.Codec().Decode(v.Record)
}

func target(k *api.Kind, namespace, name string) api.Target {
	if !k.Namespaced {
		namespace = ""
	}
	return api.Target{Group: k.Group, Version: k.Version, Resource: k.Resource, Namespace: namespace, Name: name}
}
