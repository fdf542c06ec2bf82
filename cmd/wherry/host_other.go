//go:build !linux

package main

// becomeHost does nothing, because testbeds need Linux.
func becomeHost() {}
