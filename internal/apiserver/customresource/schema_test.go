package customresource

import (
	"slices"
	"sync/atomic"
	"testing"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/cache"
)

// A write through one version also reads the storage version. That must not evict the compiled rules of the first version.
func TestOnlyCompiledRulesAreCharged(t *testing.T) {
	const rules = 10
	validation := &apiextensionsv1.CustomResourceValidation{OpenAPIV3Schema: &apiextensionsv1.JSONSchemaProps{
		Type:         "object",
		XValidations: slices.Repeat(apiextensionsv1.ValidationRules{{Rule: "true"}}, rules),
	}}
	crd := &apiextensionsv1.CustomResourceDefinition{}
	crd.Spec.Versions = []apiextensionsv1.CustomResourceDefinitionVersion{
		{Name: "v1", Schema: validation},
		{Name: "v2", Schema: validation},
	}
	encoded, err := crd.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	var record atomic.Pointer[api.Record]
	record.Store(&api.Record{Bytes: encoded})
	all := cache.New[*version, *schema](rules * ruleBytes * 3 / 2)
	stored := newVersion(crd, &crd.Spec.Versions[0], &record, all)
	written := newVersion(crd, &crd.Spec.Versions[1], &record, all)

	written.validate(&api.Dynamic{}, nil, false)
	stored.read(&api.Dynamic{})
	if _, ok := all.Get(written); !ok {
		t.Error("reading v1 has evicted the compiled rules of v2")
	}
	stored.validate(&api.Dynamic{}, nil, false)
	if _, ok := all.Get(written); ok {
		t.Error("the cache has the compiled rules of both versions, which exceed its limit")
	}
}

func TestQuantitiesOfRulesAreLimited(t *testing.T) {
	s, err := compile(&apiextensionsv1.JSONSchemaProps{
		Type:         "object",
		Properties:   map[string]apiextensionsv1.JSONSchemaProps{"size": {Type: "string"}},
		XValidations: apiextensionsv1.ValidationRules{{Rule: "isQuantity(self.size)"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	c, err := s.checks()
	if err != nil {
		t.Fatal(err)
	}
	for size, want := range map[string]int{"1Gi": 0, "1e-99999": 1} {
		if errs := c.follow(s, map[string]any{"size": size}, nil, nil); len(errs) != want {
			t.Errorf("%s: got the errors %v, want %d", size, errs, want)
		}
	}
}
