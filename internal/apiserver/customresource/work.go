package customresource

import (
	"regexp/syntax"
	"sync"

	"k8s.io/kube-openapi/pkg/validation/spec"
)

// The work of a validation is the product of the schema's size and the object's: allOf and its relatives
// check a value many times, and a pattern may run each of its instructions for each byte. The unit is one such
// instruction.
const (
	maxWork   = 500_000_000 // some seconds
	valueWork = 100         // one value against one schema
	entryWork = 5           // an entry of a value, or of enum, required or properties
)

// work estimates the cost of validations with one schema.
type work struct{ patterns sync.Map }

// left subtracts from budget the cost of validating a value. It stops as soon as the result is negative.
func (w *work) left(budget int64, value any, s *spec.Schema) int64 {
	if s == nil || budget < 0 {
		return budget
	}
	budget -= valueWork + entryWork*int64(len(s.Enum)+len(s.Required)+len(s.Properties))
	for _, list := range [][]spec.Schema{s.AllOf, s.AnyOf, s.OneOf} {
		for i := range list {
			budget = w.left(budget, value, &list[i])
		}
	}
	switch value := value.(type) {
	case string:
		budget -= int64(len(value)) * w.instructions(s.Pattern)
	case []any:
		for i := 0; s.Items != nil && i < len(value); i++ {
			budget = w.left(budget, value[i], s.Items.Schema)
		}
	case map[string]any:
		var field spec.Schema // declared here to avoid a heap allocation
		for name, v := range value {
			var known bool
			budget -= entryWork
			field, known = s.Properties[name]
			if known {
				budget = w.left(budget, v, &field)
			} else if s.AdditionalProperties != nil {
				budget = w.left(budget, v, s.AdditionalProperties.Schema)
			}
		}
	}
	return w.left(budget, value, s.Not)
}

// instructions returns the size of a compiled pattern; 1 for an empty or invalid pattern.
func (w *work) instructions(pattern string) int64 {
	if pattern == "" {
		return 1
	}
	if n, ok := w.patterns.Load(pattern); ok {
		return n.(int64)
	}
	n := int64(1)
	if parsed, err := syntax.Parse(pattern, syntax.Perl); err == nil {
		if program, err := syntax.Compile(parsed.Simplify()); err == nil {
			n = int64(len(program.Inst))
		}
	}
	w.patterns.Store(pattern, n)
	return n
}
