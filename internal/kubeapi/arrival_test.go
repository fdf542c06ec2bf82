package kubeapi_test

import (
	"context"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/tap"

	"github.com/wherry-project/wherry/internal/kubeapi"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// The budget of untrusted connections does not count what outlasts a connection.
func TestEndedSlowCallsHoldNoHeaders(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		f := kubeapi.NewFlight(kubeapi.Limits{Time: time.Minute})
		ctx, cancel := context.WithCancel(t.Context())
		header := metadata.Pairs("padding", "a")
		value := weak.Make(&header["padding"][0])
		if _, err := f.Tap(metadata.NewIncomingContext(ctx, header), &tap.Info{}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		cancel()
		synctest.Wait()
		runtime.GC()
		if value.Value() != nil {
			t.Error("the headers of a canceled call are still in memory")
		}
	})
}
