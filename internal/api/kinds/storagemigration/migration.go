// Package storagemigration holds the kind of the API group storagemigration.k8s.io.
package storagemigration

import (
	"time"

	migrationv1 "k8s.io/api/storagemigration/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/resourceversion"
	utilvalidation "k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
)

type migration = migrationv1.StorageVersionMigration

// StorageVersionMigration returns the definition of the kind. Its spec is immutable.
func StorageVersionMigration() *api.Kind {
	k := api.WithStatus(&api.Kind{
		Group: migrationv1.GroupName, Version: "v1", Kind: "StorageVersionMigration",
		Resource: "storageversionmigrations", Singular: "storageversionmigration",
		NeedsRevision: true, StatusKeepsMeta: true,
		Verbs:    api.AllVerbs(),
		New:      func() api.Object { return &migration{} },
		Validate: api.Check(validate),
		ValidateUpdate: api.CheckPair(func(m, old *migration) field.ErrorList {
			return validation.ValidateImmutableField(m.Spec, old.Spec, field.NewPath("spec"))
		}),
		ValidateStatus: api.CheckPair(validateStatus),
		Columns: []metav1.TableColumnDefinition{
			api.NameColumn(),
			api.TextColumn("Resource", "The resource whose objects are written again."),
			api.TextColumn("Status", "Running, Succeeded or Failed; Unknown before the start."),
		},
		Cells: api.Row(func(m *migration, _ time.Time) []any {
			state := "Unknown"
			for _, t := range []migrationv1.MigrationConditionType{
				migrationv1.MigrationRunning, migrationv1.MigrationSucceeded, migrationv1.MigrationFailed,
			} {
				if is(m, t) {
					state = string(t)
				}
			}
			return []any{m.Name, m.Spec.Resource.String(), state}
		}),
	}, func(m *migration) *migrationv1.StorageVersionMigrationSpec { return &m.Spec },
		func(m *migration) *migrationv1.StorageVersionMigrationStatus { return &m.Status })
	k.SpecOf = nil
	return k
}

func is(m *migration, t migrationv1.MigrationConditionType) bool {
	return meta.IsStatusConditionTrue(m.Status.Conditions, string(t))
}

func validate(m *migration) field.ErrorList {
	r := m.Spec.Resource
	at := field.NewPath("spec", "resource")
	errs := api.Required(at.Child("resource"), r.Resource)
	if r.Resource != "" {
		errs = api.Invalid(at.Child("resource"), r.Resource, utilvalidation.IsDNS1035Label(r.Resource))
	}
	if r.Group != "" {
		errs = append(errs, api.Invalid(at.Child("group"), r.Group, utilvalidation.IsDNS1123Subdomain(r.Group))...)
	}
	return errs
}

func validateStatus(m, old *migration) field.ErrorList {
	const succeeded, failed = migrationv1.MigrationSucceeded, migrationv1.MigrationFailed
	conditions := field.NewPath("status", "conditions")
	revision := field.NewPath("status", "resourceVersion")
	errs := metavalidation.ValidateConditions(m.Status.Conditions, conditions)
	rv := m.Status.ResourceVersion
	if _, err := resourceversion.CompareResourceVersion(rv, rv); rv != "" && err != nil {
		errs = append(errs, field.Invalid(revision, rv, "must be a positive decimal number"))
	}
	if was := old.Status.ResourceVersion; was != "" {
		errs = append(errs, validation.ValidateImmutableField(rv, was, revision)...)
	}
	if is(m, succeeded) && is(m, failed) {
		errs = append(errs, field.Invalid(conditions, field.OmitValueType{}, "Succeeded and Failed exclude each other"))
	}
	for _, t := range []migrationv1.MigrationConditionType{succeeded, failed} {
		if is(old, t) && !is(m, t) {
			errs = append(errs, field.Invalid(conditions, field.OmitValueType{}, string(t)+" must stay true; create another migration"))
		}
	}
	return errs
}
