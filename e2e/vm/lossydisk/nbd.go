package main

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
)

// The numbers of the NBD protocol.
const (
	oldstyleMagic = 0x00420281861253
	requestMagic  = 0x25609513
	replyMagic    = 0x67446698

	hasFlags  = 1 << 0
	sendFlush = 1 << 2

	commandRead       = 0
	commandWrite      = 1
	commandDisconnect = 2
	commandFlush      = 3

	errorIO   = 5
	maxLength = 32 << 20
)

type request struct {
	Magic          uint32
	Flags, Command uint16
	Handle         uint64
	Offset         int64
	Length         uint32
}

// serve answers requests in order, and returns why the connection has ended.
func serve(conn io.ReadWriter, d *disk) error {
	info, err := d.file.Stat()
	if err != nil {
		return err
	}
	greeting := binary.BigEndian.AppendUint64([]byte("NBDMAGIC"), oldstyleMagic)
	greeting = binary.BigEndian.AppendUint64(greeting, uint64(info.Size()))
	greeting = binary.BigEndian.AppendUint32(greeting, hasFlags|sendFlush)
	if _, err := conn.Write(append(greeting, make([]byte, 124)...)); err != nil {
		return err
	}
	for in := bufio.NewReader(conn); ; {
		reply, err := answer(in, d)
		if err != nil {
			return err
		}
		if _, err := conn.Write(reply); err != nil {
			return err
		}
	}
}

// answer reads a request, performs it, and returns the reply.
func answer(in io.Reader, d *disk) ([]byte, error) {
	var r request
	if err := binary.Read(in, binary.BigEndian, &r); err != nil {
		return nil, err
	}
	if r.Magic != requestMagic || r.Length > maxLength {
		return nil, fmt.Errorf("malformed request %+v", r)
	}
	var data []byte
	var failure error
	switch r.Command {
	case commandRead:
		data, failure = d.read(r.Offset, int(r.Length))
	case commandWrite:
		payload := make([]byte, r.Length)
		if _, err := io.ReadFull(in, payload); err != nil {
			return nil, err
		}
		failure = d.write(r.Offset, payload)
	case commandFlush:
		d.flush()
	case commandDisconnect:
		return nil, errors.New("the client has disconnected")
	default:
		return nil, fmt.Errorf("unsupported request %+v", r)
	}
	var status uint32
	if failure != nil {
		status = errorIO
		data = nil
	}
	reply := binary.BigEndian.AppendUint32(nil, replyMagic)
	reply = binary.BigEndian.AppendUint32(reply, status)
	reply = binary.BigEndian.AppendUint64(reply, r.Handle)
	return append(reply, data...), nil
}
