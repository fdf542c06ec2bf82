package kubeapi_test

import (
	"context"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/peer"

	"github.com/wherry-project/wherry/internal/kubeapi"
)

// TestLateMessages checks that calls without a message cannot pile up until they count as slow.
func TestLateMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := kubeapi.NewFlight(kubeapi.Limits{})
		open := func(host byte, n int) (calls []context.Context) {
			for range n {
				ctx, err := f.Tap(peer.NewContext(t.Context(), &peer.Peer{Addr: &net.TCPAddr{IP: net.IPv4(192, 0, 2, host)}}), nil)
				if err != nil {
					t.Fatal(err)
				}
				calls = append(calls, ctx)
			}
			return calls
		}
		arrive := func(calls []context.Context) []context.Context {
			for _, ctx := range calls {
				if _, err := kubeapi.ArrivedUnary(ctx, 0, nil, func(context.Context, any) (any, error) { return 0, nil }); err != nil {
					t.Fatal(err)
				}
			}
			return calls
		}
		expect := func(what string, calls []context.Context, after time.Duration, want int) {
			<-time.After(after)
			synctest.Wait()
			if got := len(slices.DeleteFunc(slices.Clone(calls), func(c context.Context) bool { return c.Err() != nil })); got != want {
				t.Errorf("%s: %d calls are open, want %d", what, got, want)
			}
		}
		writes := open(1, 100)
		expect("writes over a slow link", writes, 4*time.Second, 100)
		expect("writes that have arrived", arrive(writes), time.Hour, 100)
		flood := open(1, 1000)
		expect("flood", flood, time.Second, 128)
		expect("prompt calls of the same address", arrive(open(1, 1000)), time.Second, 1000)
		expect("another address", open(2, 10), time.Second, 10)
		expect("slow flood", flood, 3*time.Second, 32)
		expect("flood after the time limit", flood, time.Minute, 0)
	})
}
