package apiextensions

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"k8s.io/apiextensions-apiserver/pkg/apihelpers"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
)

const defaultPort = 443

// CustomResourceDefinition returns the definition of the kind. Package customresource validates the
// objects, so that this package does not import the large validation libraries.
func CustomResourceDefinition() *api.Kind {
	k := api.WithStatus(&api.Kind{
		Group: apiextensionsv1.GroupName, Version: "v1", Kind: "CustomResourceDefinition",
		Resource: "customresourcedefinitions", Singular: "customresourcedefinition",
		ShortNames:    []string{"crd", "crds"},
		Categories:    []string{"api-extensions"},
		Verbs:         api.AllVerbs(),
		New:           func() api.Object { return &apiextensionsv1.CustomResourceDefinition{} },
		Default:       api.On(defaultDefinition),
		OnDelete:      api.On(terminate),
		NeedsRevision: true,
		Uncached:      true,
		Columns: append([]metav1.TableColumnDefinition{
			api.NameColumn(),
			api.TextColumn("Scope", "Whether the objects belong to namespaces or to the cluster."),
			api.TextColumn("Versions", "The versions that are served."),
			{Name: "Created At", Type: "date", Description: api.AgeColumn().Description},
		}, api.Wide(
			api.TextColumn("Group", "The API group of the objects."),
			api.TextColumn("Kind", "The kind of the objects."),
			api.TextColumn("ShortNames", "Abbreviations of the resource's name."),
			metav1.TableColumnDefinition{Name: "Established", Type: "boolean", Description: "Whether the kind is served."},
		)...),
		Cells: api.Row(cells),
	}, func(d *apiextensionsv1.CustomResourceDefinition) *apiextensionsv1.CustomResourceDefinitionSpec {
		return &d.Spec
	},
		func(d *apiextensionsv1.CustomResourceDefinition) *apiextensionsv1.CustomResourceDefinitionStatus {
			return &d.Status
		})
	k.OnCreate = api.On(firstStatus)
	keepStatus := k.OnUpdate
	k.OnUpdate = func(obj, old api.Object) {
		keepStatus(obj, old)
		recordStored(obj.(*apiextensionsv1.CustomResourceDefinition))
	}
	return k
}

func cells(d *apiextensionsv1.CustomResourceDefinition, _ time.Time) []any {
	var versions []string
	for _, v := range d.Spec.Versions {
		switch {
		case v.Served && v.Storage:
			versions = append(versions, v.Name+"(storage)")
		case v.Served:
			versions = append(versions, v.Name)
		}
	}
	slices.Sort(versions)
	return []any{
		d.Name, string(d.Spec.Scope), strings.Join(versions, ","), d.CreationTimestamp.UTC().Format(time.RFC3339), d.Spec.Group,
		d.Spec.Names.Kind, strings.Join(d.Spec.Names.ShortNames, ","), apihelpers.IsCRDConditionTrue(d, apiextensionsv1.Established),
	}
}

func defaultDefinition(d *apiextensionsv1.CustomResourceDefinition) {
	s := &d.Spec
	s.Names.Singular = cmp.Or(s.Names.Singular, strings.ToLower(s.Names.Kind))
	if s.Names.ListKind == "" && s.Names.Kind != "" {
		s.Names.ListKind = s.Names.Kind + "List"
	}
	api.SetDefault(&s.Conversion, apiextensionsv1.CustomResourceConversion{Strategy: apiextensionsv1.NoneConverter})
	if w := s.Conversion.Webhook; w != nil && w.ClientConfig != nil && w.ClientConfig.Service != nil {
		api.SetDefault(&w.ClientConfig.Service.Port, defaultPort)
	}
	// Clients expect lists, not null.
	if d.Status.Conditions == nil {
		d.Status.Conditions = []apiextensionsv1.CustomResourceDefinitionCondition{}
	}
	if d.Status.StoredVersions == nil {
		d.Status.StoredVersions = []string{}
	}
}

// firstStatus sets the initial status. The controller accepts the names.
func firstStatus(d *apiextensionsv1.CustomResourceDefinition) {
	d.Status = apiextensionsv1.CustomResourceDefinitionStatus{}
	recordStored(d)
}

// recordStored adds the current storage version to status.storedVersions.
func recordStored(d *apiextensionsv1.CustomResourceDefinition) {
	for _, v := range d.Spec.Versions {
		if v.Storage && !slices.Contains(d.Status.StoredVersions, v.Name) {
			d.Status.StoredVersions = append(d.Status.StoredVersions, v.Name)
		}
	}
}

// terminate adds the finalizer that lets the controller delete a definition's objects first.
func terminate(d *apiextensionsv1.CustomResourceDefinition) {
	if !slices.Contains(d.Finalizers, apiextensionsv1.CustomResourceCleanupFinalizer) {
		d.Finalizers = append(d.Finalizers, apiextensionsv1.CustomResourceCleanupFinalizer)
	}
	apihelpers.SetCRDCondition(d, apiextensionsv1.CustomResourceDefinitionCondition{
		Type: apiextensionsv1.Terminating, Status: apiextensionsv1.ConditionTrue, Reason: "InstanceDeletionPending",
		Message: "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon",
	})
}
