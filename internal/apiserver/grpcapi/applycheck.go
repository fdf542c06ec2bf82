package grpcapi

import (
	"context"
	"slices"

	rbacv1 "k8s.io/api/rbac/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/documents"
	"github.com/wherry-project/wherry/internal/apiserver/customresource"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// consulted has the resources that admission reads when it admits other objects. Webhooks and policies are missing,
// because those of a manifest usually need its pods.
var consulted = []string{
	"namespaces", "serviceaccounts", "limitranges", "resourcequotas", "priorityclasses.scheduling.k8s.io",
	"runtimeclasses.node.k8s.io", "storageclasses.storage.k8s.io",
}

// checker checks the objects of a manifest by dry runs, each as if the earlier objects were stored.
type checker struct {
	*application
	// assumed has the earlier objects that admission consults.
	assumed []*api.Record
	// defined has the kinds of the definitions that earlier documents create or change.
	defined map[schema.GroupVersionKind]*api.Kind
	// roles has the roles that earlier documents create or change, with their kinds as the resources. The authorizer does not
	// see them in a dry run.
	roles map[api.Key]bool
}

func (a *application) checkAll(ctx context.Context, objects []documents.Object) ([]step, error) {
	if err := a.syncKinds(ctx); err != nil {
		return nil, err
	}
	c := &checker{application: a, defined: map[schema.GroupVersionKind]*api.Kind{}, roles: map[api.Key]bool{}}
	steps := make([]step, len(objects))
	for i, o := range objects {
		s, err := c.check(ctx, o)
		if err != nil {
			if s.target.Resource != "" { // the audit log shows a refused write, as over HTTPS
				end(a.beginAudit(ctx, s), err)
			}
			return nil, inDocument(o, err)
		}
		steps[i] = s
	}
	return steps, nil
}

// syncKinds waits for the definitions that were committed before the call.
func (a *application) syncKinds(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, objectTime)
	defer cancel()
	return a.server.Codec().Catalog().Sync(ctx)
}

// check returns the step for an object. After an error, the step has its target if the kind is known.
func (c *checker) check(ctx context.Context, o documents.Object) (step, error) {
	k, newlyDefined := c.defined[o.GVK]
	if !newlyDefined {
		k, _ = c.server.Kinds().ByGVK(o.GVK)
	}
	if k == nil || k.Unserved {
		return step{}, apierr.BadField("kind",
			"neither the cluster nor an earlier document defines %.63q in version %.253q; check both names, or put the "+
				"CustomResourceDefinition first", o.GVK.Kind, o.GVK.GroupVersion())
	}
	s, err := c.place(o, k)
	if err != nil {
		return s, err
	}
	s.newlyDefined = newlyDefined
	if err := c.server.Authorize(c.user, s.target, "patch"); err != nil {
		return s, err
	}
	obj, err := decodeStrictly(k, s.JSON)
	if err != nil {
		return s, err
	}
	if newlyDefined {
		s.predicted = s.unchecked("only the schema is checked until its CustomResourceDefinition is stored")
		return s, validateCustom(k, obj, s.target)
	}
	s.predicted, err = c.dryRun(ctx, s, k, obj)
	return s, err
}

// place determines the namespace of an object.
func (c *checker) place(o documents.Object, k *api.Kind) (s step, err error) {
	s.Object = o
	s.target = api.Target{Group: k.Group, Version: k.Version, Resource: k.Resource, Name: o.Name}
	switch {
	case !k.Namespaced && o.Namespace != "": // as many charts have it
		s.Object, err = o.Without("namespace")
	case !k.Namespaced:
	case o.Namespace == "":
		s.target.Namespace = c.namespace
	default:
		s.target.Namespace = o.Namespace
	}
	return s, err
}

func (c *checker) dryRun(ctx context.Context, s step, k *api.Kind, decoded api.Object) (*wherryv1.ApplyResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, objectTime)
	defer cancel()
	options := c.options
	options.DryRun = true
	options.Assumed = c.assumed
	v, err := c.server.Patch(ctx, c.user, s.target, types.ApplyPatchType, s.JSON, options)
	// Unless the user is an administrator, a binding is refused while its role is missing. The write checks it again.
	refused := apierr.KindOf(err) == apierr.ErrNotFound || apierr.KindOf(err) == apierr.ErrForbidden
	if refused && c.roles[boundRole(decoded, s.target.Namespace)] {
		return s.unchecked("its permissions cannot be checked until its role is stored"), nil
	}
	if err != nil {
		return nil, err
	}
	obj, err := c.objectOf(v)
	if err != nil {
		return nil, err
	}
	if !v.Unchanged {
		err = c.assume(k, obj)
	}
	return s.result(outcomeOf(v), obj.GetGeneration(), v.Warnings), err
}

// assume makes the result of a dry run count for the checks of later objects.
func (c *checker) assume(k *api.Kind, obj api.Object) error {
	if k.Group == rbacv1.GroupName {
		c.roles[api.Key{Resource: k.Kind, Namespace: obj.GetNamespace(), Name: obj.GetName()}] = true
	}
	if crd, ok := obj.(*apiextensionsv1.CustomResourceDefinition); ok {
		record, err := k.Record(crd)
		if err != nil {
			return err
		}
		for _, defined := range customresource.Preview(crd, record) {
			c.defined[defined.GVK()] = defined
		}
		return nil
	}
	if !slices.Contains(consulted, k.KeyResource()) {
		return nil
	}
	record, err := k.Record(obj)
	if err != nil {
		return err
	}
	c.assumed = append(c.assumed, record)
	return nil
}

// boundRole returns the key in checker.roles of a binding's role, or the zero key for other objects.
func boundRole(obj api.Object, namespace string) api.Key {
	var role rbacv1.RoleRef
	switch binding := obj.(type) {
	case *rbacv1.RoleBinding:
		role = binding.RoleRef
	case *rbacv1.ClusterRoleBinding:
		role = binding.RoleRef
	}
	if role.Kind != "Role" {
		namespace = ""
	}
	return api.Key{Resource: role.Kind, Namespace: namespace, Name: role.Name}
}

// unchecked returns the result of validate_only for an object that cannot have a dry run before something else is stored.
func (s step) unchecked(warning string) *wherryv1.ApplyResponse {
	return s.result(wherryv1.ApplyOutcome_APPLY_OUTCOME_UNKNOWN, 0, []string{warning})
}

// validateCustom checks a custom resource against a schema that is not stored yet.
func validateCustom(k *api.Kind, obj api.Object, t api.Target) error {
	obj.SetNamespace(t.Namespace)
	obj.GetObjectKind().SetGroupVersionKind(k.GVK())
	if k.OnCreate != nil {
		k.OnCreate(obj)
	}
	k.Default(obj)
	errs := slices.Concat(api.ValidateMeta(k, obj), k.ValidateCreate(obj))
	if len(errs) > 0 {
		return apierr.Invalid(k.GVK().GroupKind().String(), obj.GetName(), errs)
	}
	return nil
}
