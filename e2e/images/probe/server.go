package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// serve greets the clients of an address, by TCP and UDP. Unless dnsAddress is empty, it is a name server too.
func serve(ctx context.Context, address, dnsAddress string) error {
	var serving sync.WaitGroup
	defer serving.Wait()
	var config net.ListenConfig
	l, err := config.Listen(ctx, "tcp", address)
	if err != nil {
		return err
	}
	defer l.Close()
	serving.Go(func() { serveConnections(l) })
	for at, respond := range map[string]responder{address: greet, dnsAddress: answerQuery} {
		if at == "" {
			continue
		}
		conn, err := config.ListenPacket(ctx, "udp", at)
		if err != nil {
			return err
		}
		defer conn.Close()
		serving.Go(func() { servePackets(conn, respond) })
	}
	if err := report(); err != nil {
		return err
	}
	fmt.Println("ready")
	<-ctx.Done()
	return nil
}

type responder func(request []byte, client net.Addr) ([]byte, error)

func greet(_ []byte, client net.Addr) ([]byte, error) {
	host, _, err := net.SplitHostPort(client.String())
	return fmt.Appendf(nil, "%s sees %s\n", os.Getenv("NAME"), host), err
}

// serveConnections returns when the listener is closed.
func serveConnections(l net.Listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		response, err := greet(nil, conn.RemoteAddr())
		if err == nil {
			_, err = conn.Write(response)
		}
		if err := errors.Join(err, conn.Close()); err != nil {
			fmt.Fprintln(os.Stderr, "probe:", err)
		}
	}
}

// servePackets returns when the socket is closed.
func servePackets(conn net.PacketConn, respond responder) {
	request := make([]byte, 1500)
	for {
		n, client, err := conn.ReadFrom(request)
		if err != nil {
			return
		}
		response, err := respond(request[:n], client)
		if err == nil {
			_, err = conn.WriteTo(response, client)
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, "probe:", err)
		}
	}
}

// dial returns a connection that fails after a time limit.
func dial(ctx context.Context, network, address string, limit time.Duration) (net.Conn, error) {
	dialer := net.Dialer{Timeout: limit}
	conn, err := dialer.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	if err := conn.SetDeadline(time.Now().Add(limit)); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

func ask(ctx context.Context, network, address string, limit time.Duration) error {
	conn, err := dial(ctx, network, address, limit)
	if errors.Is(err, syscall.ECONNREFUSED) {
		fmt.Println("refused")
	}
	if err != nil {
		return err
	}
	defer conn.Close()
	if network == "udp" {
		if _, err := fmt.Fprintln(conn); err != nil {
			return err
		}
	}
	line, err := bufio.NewReader(conn).ReadString('\n')
	fmt.Print(line)
	return err
}
