package startup

import (
	"runtime"
	"runtime/debug"
	"syscall"
)

// usualHeap is about what a command allocates, in bytes.
const usualHeap = 28 << 20

// useHugePages replaces thousands of page faults by a dozen, where the kernel uses huge pages only on request. The advice
// outlasts the slice, whose addresses the allocator hands out next.
func useHugePages() {
	defer debug.SetGCPercent(debug.SetGCPercent(-1))                    // the slice would start a further collection
	_ = syscall.Madvise(make([]byte, usualHeap), syscall.MADV_HUGEPAGE) // a kernel without huge pages refuses
	runtime.GC()
}
