package api

import (
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/validate/content"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// Invalid returns an error about a field's value for each message.
func Invalid(at *field.Path, value any, messages []string) field.ErrorList {
	var errs field.ErrorList
	for _, m := range messages {
		errs = append(errs, field.Invalid(at, value, m))
	}
	return errs
}

// Required checks that a field is not empty.
func Required[T ~string](at *field.Path, value T) field.ErrorList {
	if value == "" {
		return field.ErrorList{field.Required(at, "")}
	}
	return nil
}

// OneOf checks that a field has a supported value.
func OneOf[T ~string](at *field.Path, value T, supported ...T) field.ErrorList {
	if !slices.Contains(supported, value) {
		return field.ErrorList{field.NotSupported(at, value, supported)}
	}
	return nil
}

// MaxItems checks the length of a list.
func MaxItems(at *field.Path, length, limit int) field.ErrorList {
	if length > limit {
		return field.ErrorList{field.TooMany(at, length, limit)}
	}
	return nil
}

// NotNegative checks that a number is zero or more.
func NotNegative(at *field.Path, value int64) field.ErrorList {
	if value < 0 {
		return field.ErrorList{field.Invalid(at, value, "must be greater than or equal to 0")}
	}
	return nil
}

// PathSegmentName checks that a name, or the prefix of a generated name, can be one segment of a URL's path.
func PathSegmentName(name string, prefix bool) []string {
	if prefix {
		return content.IsPathSegmentPrefix(name)
	}
	return content.IsPathSegmentName(name)
}

// ValidateDriverName checks the name of a storage or device driver.
func ValidateDriverName(name string, at *field.Path) field.ErrorList {
	const maxLength = 63
	if name == "" {
		return field.ErrorList{field.Required(at, "")}
	}
	var errs field.ErrorList
	if len(name) > maxLength {
		errs = append(errs, field.TooLong(at, "", maxLength))
	}
	return append(errs, Invalid(at, name, validation.IsDNS1123Subdomain(strings.ToLower(name)))...)
}
