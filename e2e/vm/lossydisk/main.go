// Lossydisk serves a file to one QEMU as a disk with a volatile write cache, by the NBD protocol. When QEMU ends, the disk loses
// most writes since the last flush, and the command exits. QEMU's own disks retain every write that the guest has submitted.
//
// usage: lossydisk FILE SOCKET FAULTS
//
// FAULTS is a file that may be missing. Each line has an offset and a length in bytes, and requests for these ranges fail.
package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "lossydisk:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) != 3 {
		return errors.New("usage: lossydisk FILE SOCKET FAULTS")
	}
	file, err := os.OpenFile(args[0], os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	listener, err := net.Listen("unix", args[1])
	if err != nil {
		return err
	}
	defer listener.Close()
	fmt.Println("listening")
	conn, err := listener.Accept()
	if err != nil {
		return err
	}
	defer conn.Close()
	d := &disk{file: file, faults: args[2]}
	fmt.Println("the connection has ended:", serve(conn, d))
	cached := len(d.cache)
	lost, err := d.cutPower(func() bool { return rand.IntN(4) == 0 })
	fmt.Printf("lost %d of %d unflushed writes\n", lost, cached)
	return err
}
