package customresource_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/patch"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/cache"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

const gateway = `
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: web}
spec:
  gatewayClassName: a
  listeners: [{name: %s, port: %d, protocol: HTTP, tls: {}}]
`

// A kind's compiled schema and its field manager are dropped while the kind is idle. Defaults, rules and the ownership of list
// items must work as before.
func TestKindAfterAnIdleTime(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		k := serve(t, "gateway-api.json")
		builds := 0
		schema := k.Schema
		k.Schema = func() map[string]any {
			builds++
			return schema()
		}
		fields := patch.NewFields(api.NewKinds(k))
		live, err := fields.New(k, "default", "web", fmt.Appendf(nil, gateway, "x", 80), api.WriteOptions{FieldManager: "first"})
		if err != nil {
			t.Fatal(err)
		}
		live.SetUID("u")
		for _, idle := range []time.Duration{0, 3 * cache.Idle} {
			time.Sleep(idle)
			_, err := fields.Apply(k, live, fmt.Appendf(nil, gateway, "x", 81), "second", "", false)
			if !errors.Is(err, apierr.ErrConflict) {
				t.Errorf("after %v, applying another manager's port gives %v, want a conflict", idle, err)
			}
			merged, err := fields.Apply(k, live, fmt.Appendf(nil, gateway, "other", 81), "second", "", false)
			if err != nil {
				t.Fatalf("after %v: %v", idle, err)
			}
			k.Default(merged)
			if got := fmt.Sprint(merged.(*api.Dynamic).Content); strings.Count(got, "mode:Terminate") != 2 {
				t.Errorf("after %v, the content is %s, want both listeners with their defaults", idle, got)
			}
			if got := fmt.Sprint(k.ValidateCreate(merged)); !strings.Contains(got, "tls must not be specified") {
				t.Errorf("after %v, the errors are %s, want the message of the CEL rule", idle, got)
			}
		}
		if builds != 2 {
			t.Errorf("the kind's structure was built %d times, want once before and once after the idle time", builds)
		}
	})
}
