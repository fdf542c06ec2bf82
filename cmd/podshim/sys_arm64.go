package main

import "syscall"

const (
	sysSetns    = 268
	sysExecveat = 281
	sysSleep    = syscall.SYS_PPOLL // the system call of the program sleep

	auditArch = 0xc00000b7
	elfArch   = 183

	// sleep calls ppoll(0, 0, 0, 0) in a loop.
	sleep = "\x00\x00\x80\xd2" + // mov x0, 0
		"\x01\x00\x80\xd2" + // mov x1, 0
		"\x02\x00\x80\xd2" + // mov x2, 0
		"\x03\x00\x80\xd2" + // mov x3, 0
		"\x28\x09\x80\xd2" + // mov x8, 73
		"\x01\x00\x00\xd4" + // svc 0
		"\xfa\xff\xff\x17" // b to the start
)
