// Package postgres is a minimal client for a PostgreSQL that trusts its clients. It tells a test exactly which commits the server
// has acknowledged, and starts no process.
package postgres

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

// Client is a connection to the database template1, as the user postgres. It connects when needed.
type Client struct {
	// Dial connects to the server.
	Dial func() (net.Conn, error)

	mu   sync.Mutex
	conn net.Conn // nil until the first query, and after an error
	in   *bufio.Reader
}

// Query sends a statement, and returns the first column of the last row. It succeeds only if PostgreSQL has acknowledged the commit.
func (c *Client) Query(statement string) (value string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conn == nil {
		err = c.connect()
	}
	if err == nil {
		value, err = c.exchange("Q", statement+"\x00")
	}
	if err != nil && c.conn != nil {
		err = errors.Join(err, c.conn.Close())
		c.conn = nil
	}
	return value, err
}

func (c *Client) connect() error {
	conn, err := c.Dial()
	if err != nil {
		return err
	}
	c.conn = conn
	c.in = bufio.NewReader(conn)
	const version3 = "\x00\x03\x00\x00"
	_, err = c.exchange("", version3+"user\x00postgres\x00database\x00template1\x00\x00")
	return err
}

// exchange sends a message, and reads until the server is ready for the next query.
func (c *Client) exchange(kind, body string) (value string, err error) {
	message := binary.BigEndian.AppendUint32([]byte(kind), uint32(4+len(body)))
	if _, err := c.conn.Write(append(message, body...)); err != nil {
		return "", err
	}
	for {
		var header [5]byte
		if _, err := io.ReadFull(c.in, header[:]); err != nil {
			return "", err
		}
		content := make([]byte, binary.BigEndian.Uint32(header[1:])-4)
		if _, err := io.ReadFull(c.in, content); err != nil {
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
