package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/reach"
)

// answer runs until the process is killed.
func answer(port string) error {
	line := func(client net.Addr) []byte { return fmt.Appendln(nil, os.Getenv("HOSTNAME"), client) }
	udp, err := net.ListenPacket("udp", ":"+port)
	if err != nil {
		return err
	}
	go func() {
		for b := []byte{0}; ; {
			if _, client, err := udp.ReadFrom(b); err == nil {
				_, _ = udp.WriteTo(line(client), client)
			}
		}
	}()
	tcp, err := net.Listen("tcp", ":"+port)
	if err != nil {
		return err
	}
	for {
		c, err := tcp.Accept()
		if err != nil {
			return err
		}
		go func() {
			defer c.Close()
			for {
				if _, err := c.Read([]byte{0}); err != nil {
					return
				}
				_, _ = c.Write(line(c.RemoteAddr())) // the next read fails too
			}
		}()
	}
}

func knock(address string) error {
	udp, err := net.Dial("udp", address)
	if err != nil {
		return err
	}
	defer udp.Close()
	if _, err := udp.Write([]byte(os.Getenv("HOSTNAME"))); err != nil {
		return err
	}
	if tcp, err := net.DialTimeout("tcp", address, 20*time.Millisecond); err == nil {
		return tcp.Close()
	}
	return nil
}

func probe(ctx context.Context, timeout string) error {
	limit, err := time.ParseDuration(timeout)
	if err != nil {
		return err
	}
	var probes []reach.Probe
	if err := json.NewDecoder(os.Stdin).Decode(&probes); err != nil {
		return err
	}
	return reach.Run(ctx, probes, limit)
}
