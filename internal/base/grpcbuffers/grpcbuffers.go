// Package grpcbuffers makes gRPC's buffers fit their messages.
package grpcbuffers

import (
	"google.golang.org/grpc/experimental"
	"google.golang.org/grpc/mem"
)

// Install replaces gRPC's pool of buffers. It must be called before gRPC is used. The default pool has no size between 32 KiB and
// 1 MiB, so each message of 33 KiB in the queue of a stalled stream would hold a megabyte.
func Install() {
	var sizes []int
	for size := 1 << 10; size <= 1<<20; size *= 2 {
		sizes = append(sizes, size)
	}
	experimental.SetDefaultBufferPool(mem.NewTieredBufferPool(sizes...))
}
