package main

import "syscall"

const (
	sysSetns    = 308
	sysExecveat = 322
	sysSleep    = syscall.SYS_PAUSE // the system call of the program sleep

	auditArch = 0xc000003e
	elfArch   = 62

	// sleep calls pause in a loop.
	sleep = "\xb8\x22\x00\x00\x00" + // mov eax, 34
		"\x0f\x05" + // syscall
		"\xeb\xf7" // jmp to the start
)
