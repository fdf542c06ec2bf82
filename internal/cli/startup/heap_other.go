//go:build !linux

package startup

// useHugePages does nothing, because only Linux takes such advice.
func useHugePages() {}
