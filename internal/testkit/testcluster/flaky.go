package testcluster

import (
	"context"
	"math/rand/v2"
	"sync"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/reconcile"
)

// Flaky is the API for a controller whose writes fail at random, before or after
// they have taken effect. It discards Events.
type Flaky struct {
	reconcile.Writer
	Rand *rand.Rand
	// Percent is the percentage of writes that fail.
	Percent int

	mu     sync.Mutex
	faults Faults
}

func (f *Flaky) write(write func() (api.Object, error)) (api.Object, error) {
	f.mu.Lock()
	fails := f.Rand.IntN(100) < f.Percent
	lost := fails && f.Rand.IntN(2) == 0
	f.mu.Unlock()
	if !lost {
		if obj, err := write(); err != nil || !fails {
			return obj, err
		}
	}
	return nil, f.faults.Next()
}

// Create implements reconcile.Writer.
func (f *Flaky) Create(ctx context.Context, obj api.Object) (api.Object, error) {
	return f.write(func() (api.Object, error) { return f.Writer.Create(ctx, obj) })
}

// Update implements reconcile.Writer.
func (f *Flaky) Update(ctx context.Context, obj api.Object) (api.Object, error) {
	return f.write(func() (api.Object, error) { return f.Writer.Update(ctx, obj) })
}

// UpdateStatus implements reconcile.Writer.
func (f *Flaky) UpdateStatus(ctx context.Context, obj api.Object) (api.Object, error) {
	return f.write(func() (api.Object, error) { return f.Writer.UpdateStatus(ctx, obj) })
}

// Delete implements reconcile.Writer.
func (f *Flaky) Delete(ctx context.Context, key api.Key, o metav1.DeleteOptions) error {
	_, err := f.write(func() (api.Object, error) { return nil, f.Writer.Delete(ctx, key, o) })
	return err
}

// Event implements reconcile.Recorder.
func (*Flaky) Event(api.Object, string, string, string) {}
