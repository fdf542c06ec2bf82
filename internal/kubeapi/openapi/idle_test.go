package openapi

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// TestIdleDocumentsAreDropped checks that only the hashes are kept after the
// documents have been idle, and that rebuilt documents are identical.
func TestIdleDocumentsAreDropped(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		d, err := New(kinds.Table())
		if err != nil {
			t.Fatal(err)
		}
		index, err := d.Index()
		if err != nil {
			t.Fatal(err)
		}
		first, err := d.V3Proto("apis/apps/v1")
		if err != nil {
			t.Fatal(err)
		}
		cached := func() int {
			d.mu.Lock()
			defer d.mu.Unlock()
			return len(d.packed)
		}
		if cached() == 0 {
			t.Error("the documents were not cached")
		}
		time.Sleep(idleAfter)
		synctest.Wait()
		if left := cached(); left != 0 {
			t.Errorf("%d unused documents are still cached", left)
		}
		second, err := d.V3Proto("apis/apps/v1")
		if err != nil {
			t.Fatal(err)
		}
		text, err := d.V3("apis/apps/v1")
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(first, second) || hashOf(text) != index["apis/apps/v1"] {
			t.Error("a rebuilt document differs")
		}
		time.Sleep(idleAfter)
	})
}
