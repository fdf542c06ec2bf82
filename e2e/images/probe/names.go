package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

func lookup(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		addresses, err := net.DefaultResolver.LookupHost(ctx, name)
		failure, failed := errors.AsType[*net.DNSError](err)
		if failed && failure.Temporary() && ctx.Err() == nil {
			time.Sleep(100 * time.Millisecond)
			continue // the limits of resolv.conf and of a forwarding server are too short for a busy machine
		}
		if failed && failure.IsNotFound {
			fmt.Println("not found")
			return nil
		}
		fmt.Println(strings.Join(addresses, "\n"))
		return err
	}
}

// query prints the code of the response, and its records.
func query(ctx context.Context, network, server, kind, name string) error {
	types := map[string]dnsmessage.Type{"A": dnsmessage.TypeA, "AAAA": dnsmessage.TypeAAAA, "PTR": dnsmessage.TypePTR}
	if address, err := netip.ParseAddr(name); err == nil && address.Is4() {
		b := address.As4()
		name = fmt.Sprintf("%d.%d.%d.%d.in-addr.arpa", b[3], b[2], b[1], b[0])
	}
	rooted, err := dnsmessage.NewName(name + ".")
	if err != nil {
		return err
	}
	m := dnsmessage.Message{
		Header:    dnsmessage.Header{ID: 1, RecursionDesired: true},
		Questions: []dnsmessage.Question{{Name: rooted, Type: types[kind], Class: dnsmessage.ClassINET}},
	}
	request, err := m.Pack()
	if err != nil {
		return err
	}
	response, err := exchange(ctx, network, net.JoinHostPort(server, "53"), request)
	if err != nil {
		return err
	}
	if err := m.Unpack(response); err != nil {
		return err
	}
	fmt.Println(strings.TrimPrefix(m.RCode.String(), "RCode"))
	for _, record := range m.Answers {
		switch body := record.Body.(type) {
		case *dnsmessage.AResource:
			fmt.Println(record.Header.Name, "A", netip.AddrFrom4(body.A))
		case *dnsmessage.PTRResource:
			fmt.Println("PTR", body.PTR)
		default:
			fmt.Println(record.Header.Name, record.Header.Type)
		}
	}
	return nil
}

func exchange(ctx context.Context, network, address string, request []byte) ([]byte, error) {
	conn, err := dial(ctx, network, address, patience)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if network == "tcp" {
		request = append(binary.BigEndian.AppendUint16(nil, uint16(len(request))), request...)
	}
	if _, err := conn.Write(request); err != nil {
		return nil, err
	}
	response := make([]byte, 1<<16)
	if network == "udp" {
		n, err := conn.Read(response)
		return response[:n], err
	}
	var length uint16
	if err := binary.Read(conn, binary.BigEndian, &length); err != nil {
		return nil, err
	}
	_, err = io.ReadFull(conn, response[:length])
	return response[:length], err
}

// answerQuery gives every name the address 192.0.2.53.
func answerQuery(request []byte, _ net.Addr) ([]byte, error) {
	var m dnsmessage.Message
	if err := m.Unpack(request); err != nil {
		return nil, err
	}
	m.Response = true
	m.RecursionAvailable = true
	for _, q := range m.Questions {
		if q.Type == dnsmessage.TypeA {
			m.Answers = append(m.Answers, dnsmessage.Resource{
				Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class},
				Body:   &dnsmessage.AResource{A: [4]byte{192, 0, 2, 53}},
			})
		}
	}
	return m.Pack()
}
