package controllers_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	migrationv1 "k8s.io/api/storagemigration/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/customresource"
)

// migrate creates a migration, and returns a function that reports whether it has a condition.
func (c *cluster) migrate(group, resource string) func(condition string) bool {
	c.make(&migrationv1.StorageVersionMigration{},
		fmt.Sprintf(`{metadata: {name: %s}, spec: {resource: {group: %q, resource: %[1]s}}}`, resource, group))
	return func(condition string) bool {
		m := must(get[*migrationv1.StorageVersionMigration](c, "storageversionmigrations.storagemigration.k8s.io", "", resource))
		c.t.Logf("%s: %v", resource, m.Status.Conditions)
		return meta.IsStatusConditionTrue(m.Status.Conditions, condition)
	}
}

func TestMigrationRewritesObjects(t *testing.T) {
	inFakeTime(t, func(t *testing.T, c *cluster) {
		const widgets, count = "widgets.example.com", 40 // more than a batch
		c.serve(`schema: {openAPIV3Schema: {type: object}}`)
		for i := range count {
			must(c.admin.Create(t.Context(), &api.Dynamic{
				TypeMeta:   metav1.TypeMeta{APIVersion: "example.com/v1", Kind: "Widget"},
				ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: fmt.Sprint("w", i)},
			}))
		}
		change(c, customresource.Resource, "", widgets, func(d *apiextensionsv1.CustomResourceDefinition) {
			v2 := d.Spec.Versions[0]
			v2.Name, d.Spec.Versions[0].Storage = "v2", false
			d.Spec.Versions = append(d.Spec.Versions, v2)
		})
		stored := func(version string, versions ...string) {
			t.Helper()
			n := 0
			for r := range c.store.Mem().Snapshot().Scan(widgets, "", api.Key{}) {
				var d api.Dynamic
				if err := d.Unmarshal(r.Full()); err == nil && d.APIVersion == version {
					n++
				}
			}
			got := must(get[*apiextensionsv1.CustomResourceDefinition](c, customresource.Resource, "", widgets)).Status.StoredVersions
			if n != count || !slices.Equal(got, versions) {
				t.Errorf("%d objects are stored in %s, and storedVersions is %v; want %d and %v", n, version, got, count, versions)
			}
		}
		pass(time.Second)
		stored("v1", "v1", "v2")
		custom, builtIn := c.migrate("example.com", "widgets"), c.migrate("rbac.authorization.k8s.io", "clusterroles")
		missing := c.migrate("", "nothings")
		pass(30 * time.Second)
		stored("v2", "v2")
		if !custom("Succeeded") || custom("Running") || !builtIn("Succeeded") || missing("Failed") {
			t.Error("after 30 s, two migrations should have succeeded, and the third should still wait")
		}
		pass(time.Minute)
		if !missing("Failed") {
			t.Error("the migration of a missing resource has not failed")
		}
	})
}
