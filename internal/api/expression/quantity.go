package expression

import (
	"sync"

	celgo "github.com/google/cel-go/cel"
	"github.com/google/cel-go/common/types"
	"github.com/google/cel-go/common/types/ref"
	"k8s.io/apimachinery/pkg/util/version"
	apiservercel "k8s.io/apiserver/pkg/cel"
	"k8s.io/apiserver/pkg/cel/environment"

	"github.com/wherry-project/wherry/internal/base/quantities"
)

// LimitQuantities makes CEL's functions quantity and isQuantity obey the limits of package quantities, in the whole process.
// Call it before each use of a Kubernetes library that compiles expressions. Only the first call does any work.
func LimitQuantities() { environments() }

// environments returns Kubernetes' base environments, with limited quantities. The library for the rules of custom resources
// accepts no environment from its caller, so this function changes the cached value that all libraries share.
var environments = sync.OnceValue(func() *environment.EnvSet {
	shared := environment.MustBaseEnvSet(environment.DefaultCompatibilityVersion())
	text := []*celgo.Type{celgo.StringType}
	limited, err := shared.Extend(environment.VersionedOptions{
		IntroducedVersion: version.MajorMinor(1, 0),
		// An overload with the same ID replaces that of Kubernetes.
		EnvOptions: []celgo.EnvOption{
			celgo.Function("quantity",
				celgo.Overload("string_to_quantity", text, apiservercel.QuantityType, celgo.UnaryBinding(toQuantity))),
			celgo.Function("isQuantity",
				celgo.Overload("is_quantity_string", text, celgo.BoolType, celgo.UnaryBinding(isQuantity))),
		},
	})
	if err != nil {
		panic(err) // the options are constant
	}
	*shared = *limited
	return shared
})

func toQuantity(argument ref.Val) ref.Val {
	text, ok := argument.Value().(string)
	if !ok {
		return types.MaybeNoSuchOverloadErr(argument)
	}
	q, err := quantities.Parse(text)
	if err != nil {
		return types.WrapErr(err)
	}
	return apiservercel.Quantity{Quantity: &q}
}

func isQuantity(argument ref.Val) ref.Val {
	text, ok := argument.Value().(string)
	if !ok {
		return types.MaybeNoSuchOverloadErr(argument)
	}
	_, err := quantities.Parse(text)
	return types.Bool(err == nil)
}
