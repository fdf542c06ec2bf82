package customresource

import (
	"errors"

	"k8s.io/apiextensions-apiserver/pkg/apis/apiextensions"
	structuralschema "k8s.io/apiextensions-apiserver/pkg/apiserver/schema"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/validation"
	"k8s.io/kube-openapi/pkg/validation/spec"
	"k8s.io/kube-openapi/pkg/validation/strfmt"
	"k8s.io/kube-openapi/pkg/validation/validate"
)

const (
	// maxDefaults bounds the bytes that defaults add to an object. Defaults apply to each item of a list, and
	// also inside other defaults, so a short schema can describe gigabytes.
	maxDefaults = 3 << 20
	// maxMessages is the length of error messages after which validation stops. Kubernetes' validator needs
	// quadratic time in the number of errors.
	maxMessages = 256 << 10
	// maxWarnings bounds the warnings about failed rules, each of which becomes a header of the response.
	maxWarnings = 100
	// maxPathBytes bounds the paths of all values of an object together. Pruning and validation spell out the whole path
	// of each unknown or invalid field, so a long key above many fields would take gigabytes.
	maxPathBytes = 64 << 20
)

// roomAfterPaths subtracts from room the lengths of the paths in a value, whose own path has the given length. It stops as
// soon as the result is negative.
func roomAfterPaths(room int, value any, length int) int {
	if room < 0 {
		return room
	}
	room -= length
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			room = roomAfterPaths(room, item, length+len("[0]"))
		}
	case map[string]any:
		for name, v := range value {
			room = roomAfterPaths(room, v, length+len(".")+len(name))
		}
		room -= quotedOwners(value)
	}
	return room
}

// quotedOwners estimates the bytes of the errors about the owners in an embedded object's metadata. Validation quotes them once for
// each controller but the first.
func quotedOwners(metadata map[string]any) int {
	owners, _ := metadata["ownerReferences"].([]any)
	controllers := 0
	for _, owner := range owners {
		if fields, _ := owner.(map[string]any); fields["controller"] == true {
			controllers++
		}
	}
	if controllers <= 1 {
		return 0
	}
	return (controllers - 1) * sizeOf(owners)
}

// defaultsFit reports whether defaults add at most maxDefaults bytes to an object.
func (s *schema) defaultsFit(content map[string]any) bool {
	return !s.defaults || roomAfterDefaults(maxDefaults, content, s.structural) >= 0
}

// roomAfterDefaults subtracts from room the bytes that defaults would add to a value. It stops as soon as the
// result is negative.
func roomAfterDefaults(room int, value any, s *structuralschema.Structural) int {
	if s == nil || room < 0 {
		return room
	}
	if value == nil && !s.Nullable {
		value = s.Default.Object
		room -= sizeOf(value)
	}
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			room = roomAfterDefaults(room, item, s.Items)
		}
	case map[string]any:
		var name string
		var field structuralschema.Structural // declared here to avoid a heap allocation
		for name, field = range s.Properties {
			if v, ok := value[name]; ok {
				room = roomAfterDefaults(room, v, &field)
			} else if v := field.Default.Object; v != nil {
				room = roomAfterDefaults(room-len(name)-len(`"":`)-sizeOf(v), v, &field)
			}
		}
		if s.AdditionalProperties != nil {
			for _, v := range value {
				room = roomAfterDefaults(room, v, s.AdditionalProperties.Structural)
			}
		}
	}
	return room
}

// sizeOf estimates the length of a value as JSON.
func sizeOf(value any) int {
	n := len(`{},`)
	switch value := value.(type) {
	case string:
		n += len(value)
	case []any:
		for _, item := range value {
			n += sizeOf(item)
		}
	case map[string]any:
		for name, v := range value {
			n += len(name) + len(`"":`) + sizeOf(v)
		}
	}
	return n
}

// limited validates like Kubernetes, but stops after maxMessages bytes of errors, and refuses validations
// that would exceed maxWork.
type limited struct {
	ratcheting validation.SchemaValidator
	schema     *spec.Schema
	work       *work
}

func newLimited(props *apiextensions.JSONSchemaProps) (l limited, err error) {
	l.work = &work{}
	l.ratcheting, l.schema, err = validation.NewSchemaValidator(props)
	return l, err
}

// Validate implements validation.SchemaValidator.
func (l limited) Validate(value any, _ ...validation.ValidationOption) *validate.Result {
	result, _ := l.run(value)
	return result
}

// ValidateUpdate implements validation.SchemaValidator.
func (l limited) ValidateUpdate(value, old any, o ...validation.ValidationOption) *validate.Result {
	if result, stopped := l.run(value); stopped || result.IsValid() {
		return result
	}
	return l.ratcheting.ValidateUpdate(value, old, o...)
}

func (l limited) run(value any) (result *validate.Result, stopped bool) {
	if l.work.left(maxWork, value, l.schema) < 0 {
		err := errors.New("validation would take too long: make the object smaller, or the schema's patterns and alternatives simpler")
		return &validate.Result{Errors: []error{err}}, true
	}
	var m messages
	result = m.field("", l.schema, nil, "", strfmt.Default).Validate(value)
	stopped = m > maxMessages
	if stopped {
		result.AddErrors(errors.New("validation stopped because there are too many errors"))
	}
	return result, stopped
}

// messages is the length of the errors that one validation has found so far.
type messages int

// field returns a validator that adds its errors to m, recursively.
func (m *messages) field(_ string, s *spec.Schema, root any, path string, f strfmt.Registry, _ ...validate.Option) validate.ValueValidator {
	if *m > maxMessages {
		return (*validate.SchemaValidator)(nil) // a nil validator checks nothing
	}
	return counted{validate.NewSchemaValidator(s, root, path, f, func(o *validate.SchemaValidatorOptions) {
		o.NewValidatorForField = m.field
		o.NewValidatorForIndex = m.item
	}), m}
}

func (m *messages) item(_ int, s *spec.Schema, root any, path string, f strfmt.Registry, _ ...validate.Option) validate.ValueValidator {
	return m.field("", s, root, path, f)
}

type counted struct {
	*validate.SchemaValidator
	total *messages
}

// Validate implements validate.ValueValidator.
func (c counted) Validate(value any) *validate.Result {
	total := *c.total // the result includes the errors of the values inside
	result := c.SchemaValidator.Validate(value)
	for _, err := range result.Errors {
		total += messages(len(err.Error()))
	}
	*c.total = max(*c.total, total)
	return result
}
