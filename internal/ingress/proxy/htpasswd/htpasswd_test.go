package htpasswd

import (
	"errors"
	"fmt"
	"hash/maphash"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/crypto/bcrypt"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestHashes(t *testing.T) {
	generated, err := bcrypt.GenerateFromPassword([]byte("password"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	for hash, password := range map[string]string{
		// From openssl passwd -apr1.
		"$apr1$r31.abcZ$JCOBq2Y7RCr8Q23Y.IXfo0": "password",
		"$apr1$r31.abcZ$FeTaJ.PESJR.fQiYjqVme/": "",
		"$apr1$r31.abcZ$r3Bb0qCrydn2HK4NXp5zR.": "a long password of more than sixteen bytes ü",
		"{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=":     "password",
		"$2y" + string(generated[3:]):           "password",
	} {
		if !matches(hash, password) || matches(hash, password+"x") {
			t.Errorf("%s does not match exactly %q", hash, password)
		}
	}
	for _, hash := range []string{"", "password", "$apr1$", "$2y$31" + string(generated[6:])} { // the last would take days
		if matches(hash, "password") || matches(hash, "") {
			t.Errorf("%q matches", hash)
		}
	}
}

const cost = 100 * time.Millisecond

// slowChecker takes passwords for their own hashes.
func slowChecker(computed *atomic.Int32) *Checker {
	c := NewChecker()
	c.matches = func(hash, password string) bool {
		computed.Add(1)
		time.Sleep(cost)
		return hash == password
	}
	return c
}

func TestOnlyCorrectPasswordsAreRemembered(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var computed atomic.Int32
		c, long := slowChecker(&computed), strings.Repeat("x", maxPassword+1)
		for _, step := range []struct {
			hash, user, password string
			want                 bool
			computed             int32
		}{
			{"a", "ann", "a", true, 1}, {"a", "ann", "a", true, 0}, {"a", "ann", "b", false, 3}, {"a", "bob", "a", false, 3},
			{"changed", "ann", "a", false, 3}, {long, "ann", long, false, 0},
		} {
			var wg sync.WaitGroup
			for range 3 {
				wg.Go(func() {
					users := map[string]string{"ann": step.hash}
					ok, err := c.Check(t.Context(), "a", netip.IPv6Loopback(), users, step.user, step.password)
					if ok != step.want || err != nil {
						t.Errorf("%+v: got %v, %v", step, ok, err)
					}
				})
			}
			wg.Wait()
			if n := computed.Swap(0); n != step.computed {
				t.Errorf("%+v: %d hashes were computed", step, n)
			}
		}
	})
}

func TestGuessesNeitherBurnTheCPUNorLockOthersOut(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var computed, busy atomic.Int32
		c, users := slowChecker(&computed), map[string]string{"ann": "right"}
		queue := func(ip netip.Addr) uint64 {
			return maphash.Comparable(c.seed, netip.PrefixFrom(ip, 32)) % uint64(len(new(share).queues))
		}
		attacker := netip.MustParseAddr("192.0.2.1")
		user := attacker
		for queue(user) == queue(attacker) {
			user = user.Next()
		}
		var wg sync.WaitGroup
		for range 200 {
			wg.Go(func() {
				if _, err := c.Check(t.Context(), "a", attacker, users, "ann", "wrong"); errors.Is(err, ErrBusy) {
					busy.Add(1)
				}
			})
		}
		time.Sleep(time.Second)
		start := time.Now()
		if ok, err := c.Check(t.Context(), "a", user, users, "ann", "right"); !ok || time.Since(start) > 10*cost {
			t.Errorf("the user got %v, %v after %v", ok, err, time.Since(start))
		}
		wg.Wait()
		if spent := time.Duration(computed.Load()) * cost; spent > maxWait/3 || busy.Load() < 100 {
			t.Errorf("%v were spent within %v, and %d guesses were refused", spent, maxWait, busy.Load())
		}
	})
}

// The hostile namespace has many addresses, and tries wrong passwords or more correct passwords than are remembered.
func TestOneNamespaceDelaysNoOther(t *testing.T) {
	for _, tt := range []struct{ name, suffix string }{{"wrong passwords", "x"}, {"correct passwords", ""}} {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				var computed atomic.Int32
				c := slowChecker(&computed)
				var wg sync.WaitGroup
				for i := range 200 {
					wg.Go(func() {
						hash := fmt.Sprint(i)
						client := netip.AddrFrom4([4]byte{192, 0, 2, byte(i)})
						users := map[string]string{"eve": hash}
						_, _ = c.Check(t.Context(), "hostile", client, users, "eve", hash+tt.suffix) // most are refused
					})
				}
				time.Sleep(time.Second)
				start := time.Now()
				ok, err := c.Check(t.Context(), "shop", netip.MustParseAddr("192.0.2.1"), map[string]string{"ann": "right"}, "ann", "right")
				if took := time.Since(start); !ok || took != cost {
					t.Errorf("the other namespace's user got %v, %v after %v, want true after %v", ok, err, took, cost)
				}
				wg.Wait()
				if spent := time.Duration(computed.Load()) * cost; spent > maxWait/3 {
					t.Errorf("%v of CPU time were spent within %v, want about a quarter", spent, maxWait)
				}
			})
		})
	}
}

func TestOneNamespaceEvictsNoOthersPasswords(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var computed atomic.Int32
		c := slowChecker(&computed)
		login := func(namespace, password string) {
			if ok, err := c.Check(t.Context(), namespace, netip.IPv6Loopback(), map[string]string{"ann": password}, "ann", password); !ok {
				t.Fatalf("password %q of %s: refused (%v)", password, namespace, err)
			}
		}
		login("shop", "right")
		for i := range maxVerified + 1 {
			login("hostile", fmt.Sprint(i))
		}
		time.Sleep(maxPause)
		computed.Store(0)
		c.Retain(map[string]bool{"shop": true})
		login("shop", "right")
		if computed.Load() != 0 || len(c.shares) != 1 {
			t.Errorf("%d hashes were computed and %d namespaces are remembered, want 0 and 1", computed.Load(), len(c.shares))
		}
	})
}

func TestForgottenNamespaceGetsNoSecondSlot(t *testing.T) {
	for _, tt := range []struct {
		name  string
		after time.Duration
	}{{"during a check", cost / 2}, {"during the pause", 2 * cost}} {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				var computed atomic.Int32
				c := slowChecker(&computed)
				guess := func() {
					if _, err := c.Check(t.Context(), "a", netip.IPv6Loopback(), map[string]string{"ann": "a"}, "ann", "b"); err != nil {
						t.Error(err)
					}
				}
				var wg sync.WaitGroup
				wg.Go(guess)
				time.Sleep(tt.after)
				c.Retain(nil)
				wg.Go(guess)
				time.Sleep(cost)
				if n := len(c.cpu); n != 1 {
					t.Errorf("the namespace has %d slots, want 1", n)
				}
				wg.Wait()
			})
		})
	}
}
