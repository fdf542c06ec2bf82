package customresource

import (
	"fmt"
	"sync"

	"k8s.io/apiextensions-apiserver/pkg/apis/apiextensions"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	rules "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/validation"
	structuralschema "k8s.io/apiextensions-apiserver/pkg/apiserver/schema"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/schema/defaulting"
	"k8s.io/apiextensions-apiserver/pkg/apiserver/validation"
	celconfig "k8s.io/apiserver/pkg/apis/cel"

	"github.com/wherry-project/wherry/internal/api/expression"
	"github.com/wherry-project/wherry/internal/base/cache"
)

// schema is the schema of one version in the forms that Kubernetes' libraries use.
type schema struct {
	structural *structuralschema.Structural
	size       int // of the encoding in the definition, in bytes
	rules      int
	defaults   bool // whether any field has a default
	// checks is built for the first write, because it needs much more memory.
	checks func() (*checks, error)
}

// checks validate objects.
type checks struct {
	object, status validation.SchemaValidator
	rules          *cel.Validator // nil without rules
}

// compile converts the schema of a stored definition.
func compile(props *apiextensionsv1.JSONSchemaProps) (*schema, error) {
	internal := &apiextensions.JSONSchemaProps{}
	if err := apiextensionsv1.Convert_v1_JSONSchemaProps_To_apiextensions_JSONSchemaProps(props, internal, nil); err != nil {
		return nil, err
	}
	s, err := structuralschema.NewStructural(internal)
	if err != nil {
		return nil, err
	}
	s = s.DeepCopy() // s shares its defaults with the source
	if err := defaulting.PruneDefaults(s); err != nil {
		return nil, err
	}
	return &schema{
		structural: s,
		size:       props.Size(),
		rules:      countRules(internal),
		defaults:   rules.SchemaHas(internal, func(s *apiextensions.JSONSchemaProps) bool { return s.Default != nil }),
		checks:     sync.OnceValues(func() (*checks, error) { return newChecks(internal, s) }),
	}, nil
}

// bytes estimates the memory of the schema without compiled rules.
func (s *schema) bytes() int { return s.size*schemaFactor + 4096 }

func newChecks(props *apiextensions.JSONSchemaProps, s *structuralschema.Structural) (*checks, error) {
	if countRules(props) > 0 {
		expression.LimitQuantities()
	}
	c := &checks{rules: cel.NewValidator(s, true, celconfig.PerCallLimit)}
	narrowSchemas(c.rules)
	var err error
	if c.object, err = newLimited(props); err != nil {
		return nil, err
	}
	if status, ok := props.Properties["status"]; ok {
		if c.status, err = newLimited(&status); err != nil {
			return nil, err
		}
	}
	return c, nil
}

const (
	// schemaBytes bounds the estimated memory of all schemas in the cache, and schemaFactor is how much
	// more memory a schema needs than its encoding in the definition. A compiled rule needs ruleBytes in addition.
	schemaBytes  = 48 << 20
	schemaFactor = 12
	ruleBytes    = 72 << 10
	// maxRules bounds the rules of a definition. Compiling a rule takes about a millisecond.
	maxRules = 2000
)

// countRules returns the number of CEL rules in a schema.
func countRules(props *apiextensions.JSONSchemaProps) (n int) {
	rules.SchemaHas(props, func(s *apiextensions.JSONSchemaProps) bool {
		n += len(s.XValidations)
		return false
	})
	return n
}

// schemas caches the schemas that are in use. Most kinds of a cluster are rarely read or written.
type schemas = cache.Cache[*version, *schema]

// schema returns the compiled schema of the version.
func (v *version) schema() (*schema, error) {
	if s, ok := v.schemas.Get(v); ok {
		return s, nil
	}
	props, err := v.properties()
	if err != nil {
		return nil, err
	}
	s, err := compile(props)
	if err != nil {
		return nil, fmt.Errorf("compile the schema of %s: %w", v.kind.GVK(), err)
	}
	return v.schemas.Add(v, s, s.bytes()), nil
}

// checks returns the checks of the version's schema s, and charges the cache for their rules. A version that is only read or
// converted never compiles its rules.
func (v *version) checks(s *schema) (*checks, error) {
	v.schemas.Resize(v, s.bytes()+s.rules*ruleBytes)
	return s.checks()
}
