package controllers_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/customresource"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

// serve creates a definition of widgets.example.com with the given version v1, and waits until it is served.
func (c *cluster) serve(v1 string) {
	c.t.Helper()
	c.make(&apiextensionsv1.CustomResourceDefinition{}, `{metadata: {name: widgets.example.com}, spec: {group: example.com,
		scope: Namespaced, names: {plural: widgets, kind: Widget}, versions: [{name: v1, served: true, storage: true, `+v1+`}]}}`)
	testkit.Eventually(c.t, patience, func() error {
		err := c.kinds.Sync(c.t.Context())
		if _, ok := c.kinds.Kinds().Resource("example.com", "v1", "widgets"); !ok {
			err = errors.Join(err, errors.New("widgets are not served"))
		}
		return err
	})
}

// TestObjectsOfNewKindsAreCollected checks that objects of a kind that appears
// while the controllers run are deleted with their owner and with their namespace.
func TestObjectsOfNewKindsAreCollected(t *testing.T) {
	c := newCluster(t, nil)
	c.make(&corev1.Namespace{}, `metadata: {name: demo}`)
	owner := c.make(&corev1.ConfigMap{}, `metadata: {name: owner, namespace: demo}`)
	define := func(reason, plural string) {
		c.make(&apiextensionsv1.CustomResourceDefinition{}, fmt.Sprintf(`{metadata: {name: %s.example.com}, spec: {group: example.com,
			scope: Namespaced, names: {plural: %s, kind: Widget}, versions: [
			{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}`, plural, plural))
		testkit.Eventually(t, patience, func() error {
			crd, err := get[*apiextensionsv1.CustomResourceDefinition](c, customresource.Resource, "", plural+".example.com")
			if err == nil && len(crd.Status.Conditions) == 0 {
				err = errors.New("no conditions")
			}
			if err == nil && (crd.Status.Conditions[0].Reason != reason || crd.Status.Conditions[0].ObservedGeneration != 1 ||
				crd.Status.ObservedGeneration != 1) {
				err = fmt.Errorf("%+v", crd.Status.Conditions)
			}
			return err
		})
	}
	define("NoConflicts", "widgets")
	define("ListKindConflict", "gadgets")
	if err := c.kinds.Sync(t.Context()); err != nil {
		t.Fatal(err)
	}
	widget := func(name string, owners ...metav1.OwnerReference) {
		t.Helper()
		_, err := c.admin.Create(t.Context(), &api.Dynamic{
			TypeMeta:   metav1.TypeMeta{APIVersion: "example.com/v1", Kind: "Widget"},
			ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: name, OwnerReferences: owners},
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	gone := func(resource, namespace, name string) {
		t.Helper()
		testkit.Eventually(t, patience, func() error {
			if _, err := get[api.Object](c, resource, namespace, name); !errors.Is(err, apierr.ErrNotFound) {
				return fmt.Errorf("%s %s is still there: %v", resource, name, err)
			}
			return nil
		})
	}
	widget("owned", metav1.OwnerReference{APIVersion: "v1", Kind: "ConfigMap", Name: "owner", UID: owner.GetUID()})
	widget("free")
	// Only the object's own creation event reveals that it is garbage.
	widget("orphan", metav1.OwnerReference{APIVersion: "v1", Kind: "ConfigMap", Name: "never", UID: "never"})
	gone("widgets.example.com", "demo", "orphan")
	if err := c.admin.Delete(t.Context(), api.Key{Resource: "configmaps", Namespace: "demo", Name: "owner"},
		metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	gone("widgets.example.com", "demo", "owned")
	if _, err := get[*api.Dynamic](c, "widgets.example.com", "demo", "free"); err != nil {
		t.Errorf("an object without an owner: %v", err)
	}
	if err := c.admin.Delete(t.Context(), api.Key{Resource: "namespaces", Name: "demo"}, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	gone("namespaces", "", "demo")
	gone("widgets.example.com", "demo", "free")

	// Deleting a definition deletes its objects and frees its names.
	c.make(&corev1.Namespace{}, `metadata: {name: demo}`)
	widget("last")
	if err := c.admin.Delete(t.Context(), api.Key{Resource: customresource.Resource, Name: "widgets.example.com"},
		metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	gone(customresource.Resource, "", "widgets.example.com")
	gone("widgets.example.com", "demo", "last")
	testkit.Eventually(t, patience, func() error {
		if _, ok := c.kinds.Kinds().Resource("example.com", "v1", "gadgets"); !ok {
			return errors.New("the other definition did not get the names")
		}
		return nil
	})
}

// TestDefinitionsOfServedKinds checks that a definition of a kind that is served already does no harm, neither to
// the objects of that kind nor to other definitions.
func TestDefinitionsOfServedKinds(t *testing.T) {
	c := newCluster(t, nil)
	define := func(group, plural, kind string) string {
		name := plural + "." + group
		c.make(&apiextensionsv1.CustomResourceDefinition{}, fmt.Sprintf(`{metadata: {name: %s,
			annotations: {api-approved.kubernetes.io: "unapproved, a test"}}, spec: {group: %s, scope: Namespaced,
			names: {plural: %s, kind: %s}, versions: [
			{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}`, name, group, plural, kind))
		return name
	}
	c.make(&corev1.Namespace{}, `metadata: {name: demo}`)
	c.make(&networkingv1.NetworkPolicy{}, `{metadata: {name: mine, namespace: demo}, spec: {podSelector: {}}}`)
	name := define("networking.k8s.io", "networkpolicies", "NetworkPolicy")
	if err := c.admin.Delete(t.Context(), api.Key{Resource: customresource.Resource, Name: name}, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, patience, func() error {
		if _, err := get[api.Object](c, customresource.Resource, "", name); !errors.Is(err, apierr.ErrNotFound) {
			return fmt.Errorf("the definition is still there: %v", err)
		}
		return nil
	})
	if _, err := get[*networkingv1.NetworkPolicy](c, name, "demo", "mine"); err != nil {
		t.Error(err)
	}

	define("example.com", "ones", "Same")
	twos := define("example.com", "twos", "Same")
	current := func() *apiextensionsv1.CustomResourceDefinition {
		return must(get[*apiextensionsv1.CustomResourceDefinition](c, customresource.Resource, "", twos))
	}
	testkit.Eventually(t, patience, func() error {
		if len(current().Status.Conditions) == 0 {
			return errors.New("no conditions")
		}
		return nil
	})
	testkit.RetryOnConflict(t, patience, func() error { // a user takes the name by force
		crd := current().DeepCopy()
		crd.Status.AcceptedNames = crd.Spec.Names
		for i := range crd.Status.Conditions {
			crd.Status.Conditions[i].Status = apiextensionsv1.ConditionTrue
		}
		_, err := c.admin.UpdateStatus(t.Context(), crd)
		return err
	})
	define("example.com", "threes", "Other")
	testkit.Eventually(t, patience, func() error {
		err := c.kinds.Sync(t.Context())
		if _, ok := c.kinds.Kinds().Resource("example.com", "v1", "threes"); !ok {
			return fmt.Errorf("another definition is not served, %v", err)
		}
		return err
	})
}

// TestDefinitionsOfTheClustersRecords checks that no definition gives access to the records that no API serves.
func TestDefinitionsOfTheClustersRecords(t *testing.T) {
	c := newCluster(t, nil)
	for _, name := range []string{seal.Identities, seal.Authority, "jointokens.internal.wherry", "tokenkeys" + seal.Suffix} {
		plural, group, _ := strings.Cut(name, ".")
		crd := &apiextensionsv1.CustomResourceDefinition{}
		if err := yaml.UnmarshalStrict(fmt.Appendf(nil, `{metadata: {name: %s}, spec: {group: %s, scope: Cluster,
			names: {plural: %s, kind: X%[3]s}, versions: [
			{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}`, name, group, plural), crd); err != nil {
			t.Fatal(err)
		}
		if _, err := c.admin.Create(t.Context(), crd); !errors.Is(err, apierr.ErrInvalid) || !strings.Contains(err.Error(), "spec.group") {
			t.Errorf("%s: %v, want an invalid spec.group", name, err)
		}
	}
}

// TestNamespaceWaitsForAggregatedAPIs checks that a namespace stays, with the reason, while another API server
// fails to delete its objects.
func TestNamespaceWaitsForAggregatedAPIs(t *testing.T) {
	var repaired atomic.Bool
	c := newCluster(t, func(cfg *controllers.Config) {
		cfg.EmptyAggregated = func(context.Context, api.User, string) (map[string]int, error) {
			if repaired.Load() {
				return nil, nil
			}
			return map[string]int{"flunders": 2}, apierr.Unavailable("the server is down")
		}
	})
	c.make(&corev1.Namespace{}, `metadata: {name: demo}`)
	if err := c.admin.Delete(t.Context(), api.Key{Resource: "namespaces", Name: "demo"}, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, patience, func() error {
		ns, err := get[*corev1.Namespace](c, "namespaces", "", "demo")
		if err != nil {
			t.Fatal(err)
		}
		got := fmt.Sprint(ns.Status.Conditions)
		if !strings.Contains(got, "remaining: flunders has 2 resource instances}") ||
			!strings.Contains(got, "DiscoveryFailed Discovery failed for some groups: the server is down") {
			return errors.New(got)
		}
		return nil
	})
	repaired.Store(true)
	testkit.Eventually(t, patience, func() error {
		if _, err := get[*corev1.Namespace](c, "namespaces", "", "demo"); !errors.Is(err, apierr.ErrNotFound) {
			return errors.Join(err, errors.New("the namespace is not gone"))
		}
		return nil
	})
}

func TestApplyPreservesLargeIntegersOfCustomResources(t *testing.T) {
	c := newCluster(t, nil)
	c.serve(`schema: {openAPIV3Schema: {type: object, properties: {chat: {type: integer, format: int64},
		values: {type: object, x-kubernetes-preserve-unknown-fields: true}}}}`)
	at := api.Target{Group: "example.com", Version: "v1", Resource: "widgets", Namespace: "default", Name: "b"}
	for _, n := range []string{"1234567890123456789", "1234567890123456788"} { // creates, then updates; the same as a float64
		want := `{"chat":` + n + `,"values":{"chat":` + n + `}}`
		must(c.api.Patch(t.Context(), testcluster.Admin, at, types.ApplyPatchType,
			[]byte(`{"apiVersion":"example.com/v1","kind":"Widget",`+want[1:]), api.WriteOptions{FieldManager: "me"}))
		if got := must(json.Marshal(must(get[*api.Dynamic](c, "widgets.example.com", "default", "b")).Content)); string(got) != want {
			t.Errorf("stored %s, want %s", got, want)
		}
	}
}
