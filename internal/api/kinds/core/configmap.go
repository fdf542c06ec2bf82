package core

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
)

// maxData is the maximum size of the data in a ConfigMap or Secret.
const maxData = corev1.MaxSecretSize

// ConfigMap returns the definition of the ConfigMap kind.
func ConfigMap() *api.Kind {
	return &api.Kind{
		Version: "v1", Kind: "ConfigMap",
		Resource: "configmaps", Singular: "configmap",
		ShortNames:     []string{"cm"},
		Namespaced:     true,
		Verbs:          api.AllVerbs(),
		New:            func() api.Object { return &corev1.ConfigMap{} },
		Validate:       api.Check(validateConfigMap),
		ValidateUpdate: api.CheckPair(validateConfigMapUpdate),
		Columns: []metav1.TableColumnDefinition{
			api.NameColumn(),
			api.NumberColumn("Data", "How many keys the map holds, text and binary together."),
			api.AgeColumn(),
		},
		Cells: api.Row(func(m *corev1.ConfigMap, now time.Time) []any {
			return []any{m.Name, int64(len(m.Data) + len(m.BinaryData)), api.Age(m.CreationTimestamp, now)}
		}),
	}
}

func validateConfigMap(m *corev1.ConfigMap) field.ErrorList {
	var errs field.ErrorList
	total := 0
	for key, value := range m.Data {
		path := field.NewPath("data").Key(key)
		errs = append(errs, validateKey(path, key)...)
		if _, ok := m.BinaryData[key]; ok {
			errs = append(errs, field.Invalid(path, key, "duplicate of key present in binaryData"))
		}
		total += len(value)
	}
	for key, value := range m.BinaryData {
		errs = append(errs, validateKey(field.NewPath("binaryData").Key(key), key)...)
		total += len(value)
	}
	if total > maxData {
		errs = append(errs, field.TooLong(field.NewPath(""), "", maxData))
	}
	return errs
}

func validateKey(path *field.Path, key string) field.ErrorList {
	return api.Invalid(path, key, validation.IsConfigMapKey(key))
}

func validateConfigMapUpdate(m, old *corev1.ConfigMap) field.ErrorList {
	var errs field.ErrorList
	if !ptr.Deref(old.Immutable, false) {
		return nil
	}
	if !ptr.Deref(m.Immutable, false) {
		errs = append(errs, field.Forbidden(field.NewPath("immutable"), "field is immutable when `immutable` is set"))
	}
	if !equality.Semantic.DeepEqual(m.Data, old.Data) {
		errs = append(errs, field.Forbidden(field.NewPath("data"), "field is immutable when `immutable` is set"))
	}
	if !equality.Semantic.DeepEqual(m.BinaryData, old.BinaryData) {
		errs = append(errs, field.Forbidden(field.NewPath("binaryData"), "field is immutable when `immutable` is set"))
	}
	return errs
}
