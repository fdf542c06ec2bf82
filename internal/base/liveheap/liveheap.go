// Package liveheap measures the memory that a process still uses. Servers close connections when it grows too much.
package liveheap

import (
	"runtime"
	"runtime/metrics"
	"time"
)

// teardown is the time that net/http and gRPC get to drop the memory of closed connections.
const teardown = 50 * time.Millisecond

// Size returns the bytes of the stacks, and of the objects that survived the last collection.
func Size() int64 {
	s := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
	metrics.Read(s)
	return int64(s[0].Value.Uint64() + s[1].Value.Uint64())
}

// Collect frees the memory of closed connections, so that Size no longer counts that memory.
func Collect() {
	runtime.GC() // a sync.Pool holds its buffers for two collections
	time.Sleep(teardown)
	runtime.GC()
}

// AfterCollection signals collected after the next collection, once. The channel needs a buffer.
func AfterCollection(collected chan<- struct{}) {
	unreachable := &struct{ self *int }{new(int)} // a pointer field keeps the object out of the tiny allocator's shared blocks
	runtime.AddCleanup(unreachable, func(c chan<- struct{}) {
		select {
		case c <- struct{}{}:
		default:
		}
	}, collected)
}
