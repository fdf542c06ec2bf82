package grpcapi_test

import (
	"runtime"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/wherry-project/wherry/client/wherryv1"
)

func TestSearchForABadValueLimitsItsBytes(t *testing.T) {
	conn := local(t).dial(asAdmin)
	allocated := func(items int) uint64 {
		secret := `{"apiVersion":"v1","kind":"Secret","metadata":{"name":"s"},"data":{"` +
			strings.Repeat("k", 256<<10) + `":[` + strings.Repeat("0,", items) + `true]}}`
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := apply(t, conn, &wherryv1.ApplyRequest{Manifest: secret, Namespace: "demo"})
		runtime.ReadMemStats(&after)
		if status.Code(err) != codes.InvalidArgument {
			t.Fatalf("%d items: got %.200v, want InvalidArgument", items, err)
		}
		return after.TotalAlloc - before.TotalAlloc
	}
	few := allocated(40)
	if many := allocated(400); many > 3*few {
		t.Errorf("400 items below a long key allocate %d bytes, want about the %d of 40 items", many, few)
	}
}
