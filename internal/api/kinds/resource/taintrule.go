package resource

import (
	"time"

	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metavalidation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
)

// DeviceTaintRule returns the definition of the DeviceTaintRule kind.
func DeviceTaintRule() *api.Kind {
	type rule = *resourcev1.DeviceTaintRule
	doc := resourcev1.DeviceTaint{}.SwaggerDoc()
	k := api.WithStatus(&api.Kind{
		Group: resourcev1.GroupName, Version: "v1", Kind: "DeviceTaintRule",
		Resource: "devicetaintrules", Singular: "devicetaintrule",
		NeedsRevision: true, StatusKeepsMeta: true,
		Verbs: api.AllVerbs(),
		New:   func() api.Object { return &resourcev1.DeviceTaintRule{} },
		Default: api.On(func(r rule) {
			if r.Spec.Taint.TimeAdded == nil && !r.CreationTimestamp.IsZero() {
				r.Spec.Taint.TimeAdded = r.CreationTimestamp.DeepCopy()
			}
		}),
		Validate: api.Check(validateRule),
		ValidateStatus: api.CheckPair(func(r, _ rule) field.ErrorList {
			at := field.NewPath("status", "conditions")
			return append(metavalidation.ValidateConditions(r.Status.Conditions, at),
				api.MaxItems(at, len(r.Status.Conditions), resourcev1.DeviceTaintRuleStatusMaxConditions)...)
		}),
		Columns: []metav1.TableColumnDefinition{
			api.NameColumn(),
			api.TextColumn("Key", doc["key"]),
			api.TextColumn("Value", doc["value"]),
			api.TextColumn("Effect", doc["effect"]),
			api.TextColumn("TimeAdded", doc["timeAdded"]),
			api.AgeColumn(),
		},
		Cells: api.Row(func(r rule, now time.Time) []any {
			t := r.Spec.Taint
			added := ""
			if t.TimeAdded != nil {
				added = api.Age(*t.TimeAdded, now)
			}
			return []any{r.Name, t.Key, t.Value, string(t.Effect), added, api.Age(r.CreationTimestamp, now)}
		}),
	}, func(r rule) *resourcev1.DeviceTaintRuleSpec { return &r.Spec }, func(r rule) *resourcev1.DeviceTaintRuleStatus { return &r.Status })
	k.OnUpdate = api.OnPair(func(r, old rule) {
		r.Status = *old.Status.DeepCopy()
		t := &r.Spec.Taint
		was := &old.Spec.Taint
		if t.TimeAdded == nil {
			t.TimeAdded = was.TimeAdded.DeepCopy()
		}
		if t.Effect != was.Effect && t.TimeAdded.Equal(was.TimeAdded) { // tolerations count from the change
			t.TimeAdded = &metav1.Time{Time: time.Now().Truncate(time.Second)}
		}
	})
	return k
}

func validateRule(r *resourcev1.DeviceTaintRule) (errs field.ErrorList) {
	if s := r.Spec.DeviceSelector; s != nil {
		at := field.NewPath("spec", "deviceSelector")
		if s.Driver != nil {
			errs = append(errs, api.ValidateDriverName(*s.Driver, at.Child("driver"))...)
		}
		if s.Pool != nil {
			errs = append(errs, validatePool(*s.Pool, at.Child("pool"))...)
		}
		if s.Device != nil {
			errs = append(errs, validateLabel(*s.Device, at.Child("device"))...)
		}
	}
	errs = append(errs, generated(resourcev1.Validate_DeviceTaintRuleSpec, &r.Spec, field.NewPath("spec"))...)
	return append(errs, validateTaint(r.Spec.Taint, field.NewPath("spec", "taint"))...)
}
