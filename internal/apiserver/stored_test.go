package apiserver_test

import (
	"testing"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
)

// TestStoredValuesStayValid checks that a stricter rule refuses only new values.
func TestStoredValuesStayValid(t *testing.T) {
	k, _ := kinds.Table().ByKey("deployments.apps")
	c := local(t)
	with := func(servers string) api.Object {
		d := c.read("deployments.apps", `{metadata: {name: d, namespace: demo}, spec: {selector: {matchLabels: {a: b}}, template:
			{metadata: {labels: {a: b}}, spec: {dnsConfig: {nameservers: [`+servers+`]}, containers: [{name: a, image: a}]}}}}`)
		k.Default(d)
		return d
	}
	old := with("010.0.0.1")
	for servers, refused := range map[string]int{
		"010.0.0.1": 0, "10.0.0.2, 010.0.0.1": 0, "010.0.0.2": 1, "010.0.0.1, 010.0.0.1": 1, "010.0.0.1, '::ffff:10.0.0.1'": 1,
	} {
		if errs := k.ValidateWrite(with(servers), old, ""); len(errs) != refused {
			t.Errorf("update to %s: %v, want %d errors", servers, errs, refused)
		}
	}
	if errs := k.ValidateWrite(old, nil, ""); len(errs) != 1 {
		t.Errorf("create: %v, want one error", errs)
	}
}
