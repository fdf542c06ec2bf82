package podspec

import (
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/util/validation/field"
)

// errorList collects the errors that rules find.
type errorList struct{ list field.ErrorList }

func (e *errorList) add(errs ...*field.Error) { e.list = append(e.list, errs...) }

func (e *errorList) invalid(path *field.Path, value any, format string, args ...any) {
	e.add(field.Invalid(path, value, fmt.Sprintf(format, args...)))
}

// msgs reports the error messages of an apimachinery check. It returns true if msgs is empty.
func (e *errorList) msgs(path *field.Path, value any, msgs []string) bool {
	for _, m := range msgs {
		e.add(field.Invalid(path, value, m))
	}
	return len(msgs) == 0
}

func (e *errorList) required(path *field.Path, value string) bool {
	if value == "" {
		e.add(field.Required(path, ""))
	}
	return value != ""
}

// oneOf requires a value from a set.
func (e *errorList) oneOf(path *field.Path, value any, allowed ...any) {
	text := fmt.Sprint(value)
	if text == "" {
		e.add(field.Required(path, ""))
		return
	}
	names := make([]string, len(allowed))
	for i, a := range allowed {
		names[i] = fmt.Sprint(a)
		if names[i] == text {
			return
		}
	}
	e.add(field.NotSupported(path, text, names))
}

// oneOfPtr requires nil or a value from a set.
func oneOfPtr[T ~string](e *errorList, path *field.Path, value *T, allowed ...T) {
	if value != nil && !slices.Contains(allowed, *value) {
		e.add(field.NotSupported(path, *value, allowed))
	}
}
