package main

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
)

// database is a connection to a PostgreSQL that trusts its clients.
type database struct {
	mu   sync.Mutex
	conn net.Conn // nil until the first query, and after an error
	in   *bufio.Reader
}

// Query sends the statement args[1] to the PostgreSQL at the socket args[0], and returns the first column of the last row.
// It succeeds only if PostgreSQL has acknowledged the commit.
func (a *Agent) Query(args [2]string, value *string) error {
	entry, _ := a.databases.LoadOrStore(args[0], &database{})
	d := entry.(*database)
	d.mu.Lock()
	defer d.mu.Unlock()
	var err error
	if d.conn == nil {
		err = d.connect(args[0])
	}
	if err == nil {
		*value, err = d.exchange("Q", args[1]+"\x00")
	}
	if err != nil && d.conn != nil {
		err = errors.Join(err, d.conn.Close())
		d.conn = nil
	}
	return err
}

func (d *database) connect(socket string) error {
	conn, err := net.Dial("unix", socket)
	if err != nil {
		return err
	}
	d.conn = conn
	d.in = bufio.NewReader(conn)
	const version3 = "\x00\x03\x00\x00"
	_, err = d.exchange("", version3+"user\x00postgres\x00database\x00template1\x00\x00")
	return err
}

// exchange sends a message, and reads until the server is ready for the next query.
func (d *database) exchange(kind, body string) (value string, err error) {
	message := binary.BigEndian.AppendUint32([]byte(kind), uint32(4+len(body)))
	if _, err := d.conn.Write(append(message, body...)); err != nil {
		return "", err
	}
	for {
		var header [5]byte
		if _, err := io.ReadFull(d.in, header[:]); err != nil {
			return "", err
		}
		content := make([]byte, binary.BigEndian.Uint32(header[1:])-4)
		if _, err := io.ReadFull(d.in, content); err != nil {
			return "", err
		}
		switch header[0] {
		case 'D': // a row: the number of columns, and the length of the first
			value = string(content[2+4:])
		case 'E':
			return "", fmt.Errorf("PostgreSQL: %s", strings.ReplaceAll(string(content), "\x00", " "))
		case 'Z':
			return value, nil
		}
	}
}
