package expression

import (
	"testing"

	"k8s.io/apiserver/pkg/cel/environment"
)

func TestQuantitiesOfPoliciesAreLimited(t *testing.T) {
	for text, want := range map[string]bool{
		`isQuantity("1Gi") && quantity("1Gi").isGreaterThan(quantity("1G"))`: true,
		`isQuantity("1e-99999")`:         false,
		`sign(quantity("1e-99999")) > 0`: false,
	} {
		r := OfWebhooks().CompileCELExpression(Check(text), WebhookVariables(), environment.StoredExpressions)
		if r.Error != nil {
			t.Fatal(r.Error)
		}
		value, _, err := r.Program.Eval(map[string]any{})
		if got := err == nil && value.Value() == true; got != want {
			t.Errorf("%s: got %v and the error %v, want %v", text, value, err, want)
		}
	}
}
