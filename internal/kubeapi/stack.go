package kubeapi

import "runtime"

// growStack gives the goroutine a stack of 32 KiB, which is enough for most writes. Each request has a new goroutine. Its stack
// would otherwise be copied twice, deep in the JSON decoder and the field manager, where a copy takes a sixth of a create's time.
// The caller passes false: the parameter only keeps the compiler from removing the frame.
//
//go:noinline
func growStack(use bool) {
	if use {
		var frame [20 << 10]byte
		runtime.KeepAlive(&frame)
	}
}
