package customresource_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Each unknown field is reported with its whole path. A long key in any map of strings would multiply a request.
func TestKeysDoNotMultiplyUnknownFields(t *testing.T) {
	k := serve(t, "gateway-api.json")
	var unknown []string
	for i := range 1000 {
		unknown = append(unknown, fmt.Sprintf(`"%d":0`, i))
	}
	decode := func(key, validation string) (warnings []string, err error) {
		const format = `{"spec":{"listeners":[{"tls":{"options":{%q:{%s}}}}]}}`
		return api.DecodeJSON(fmt.Appendf(nil, format, key, strings.Join(unknown, ",")), k.GVK(), k.New(), validation)
	}
	if warnings, err := decode("short", api.ValidateWarn); err != nil || len(warnings) != len(unknown) {
		t.Errorf("a short key gives %d warnings and the error %v, want %d warnings", len(warnings), err, len(unknown))
	}
	for _, validation := range []string{api.ValidateWarn, api.ValidateIgnore} {
		warnings, err := decode(strings.Repeat("x", 70<<10), validation)
		if !errors.Is(err, apierr.ErrBadRequest) {
			t.Errorf("%s: a long key gives %d warnings and the error %.200v, want a refusal", validation, len(warnings), err)
		}
	}
}

func TestControllersDoNotMultiplyAnEmbeddedObject(t *testing.T) {
	k := serve(t, "gateway-api.json")
	owners := fmt.Sprintf(`{"name":%q}`, strings.Repeat("x", 70<<10))
	for controllers, want := range map[int]error{2: nil, 1000: apierr.ErrBadRequest} {
		body := `{"spec":{"metadata":{"ownerReferences":[` + owners + strings.Repeat(`,{"controller":true}`, controllers) + `]}}}`
		if _, err := api.DecodeJSON([]byte(body), k.GVK(), k.New(), api.ValidateIgnore); !errors.Is(err, want) {
			t.Errorf("%d controllers: %.200v, want %v", controllers, err, want)
		}
	}
}
