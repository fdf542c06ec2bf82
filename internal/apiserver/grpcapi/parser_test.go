package grpcapi

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestUsersTakeTurnsAtTheParser(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var p parser
		var order []string
		var calls sync.WaitGroup
		for _, name := range []string{"eve", "eve", "eve", "jane"} {
			calls.Go(func() {
				release, err := p.acquire(t.Context(), api.User{Name: name})
				if err != nil {
					t.Error(err)
					return
				}
				defer release()
				order = append(order, name)
				time.Sleep(10 * time.Second)
			})
			time.Sleep(time.Second)
		}
		calls.Wait()
		if want := []string{"eve", "jane", "eve", "eve"}; !slices.Equal(order, want) {
			t.Errorf("got %v, want %v", order, want)
		}
	})
}
