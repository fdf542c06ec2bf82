package cache

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// wantKeys checks the keys of a cache without using them.
func wantKeys(t *testing.T, c *Cache[string, int], want string) {
	t.Helper()
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	if got := strings.Join(slices.Sorted(maps.Keys(c.byKey)), " "); got != want {
		t.Errorf("the cache has the keys %q, want %q", got, want)
	}
}

func TestEvictsLeastRecentlyUsed(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := New[string, int](10)
		c.Add("a", 1, 4)
		c.Add("b", 2, 4)
		if got, ok := c.Get("a"); got != 1 || !ok {
			t.Errorf("Get returned %d, %v, want 1, true", got, ok)
		}
		c.Add("c", 3, 2)
		wantKeys(t, c, "a b c")
		c.Add("d", 4, 1)
		wantKeys(t, c, "a c d")
		c.Add("huge", 5, 11)
		wantKeys(t, c, "huge")
		c.Add("e", 6, 1)
		wantKeys(t, c, "e")
	})
}

func TestResize(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := New[string, int](10)
		c.Add("a", 1, 2)
		c.Add("b", 2, 2)
		c.Add("c", 3, 2)
		c.Resize("missing", 10)
		c.Resize("a", 6)
		c.Resize("a", 6)
		wantKeys(t, c, "a b c")
		c.Resize("a", 7)
		wantKeys(t, c, "a c")
	})
}

func TestFirstValueWins(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := New[string, int](10)
		c.Add("a", 1, 5)
		if got := c.Add("a", 2, 5); got != 1 {
			t.Errorf("the second Add returned %d, want 1", got)
		}
		c.Add("b", 3, 5)
		wantKeys(t, c, "a b")
	})
}

func TestEvictsIdleValues(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := New[string, int](3)
		for range 2 { // the second round begins without a timer
			c.Add("busy", 1, 1)
			c.Add("early", 2, 1)
			time.Sleep(Idle - time.Second)
			c.Add("late", 3, 1)
			time.Sleep(Idle)
			wantKeys(t, c, "busy early late")
			c.Get("busy")
			time.Sleep(time.Second)
			wantKeys(t, c, "busy")
			time.Sleep(Idle)
			wantKeys(t, c, "")
			if c.sweepOn {
				t.Error("the empty cache has a timer")
			}
		}
	})
}
