package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
)

// cacheSize is how many bytes may be unflushed. A full cache is written back.
const cacheSize = 64 << 20

// disk writes to its file at once, and remembers how to undo the writes since the last flush.
type disk struct {
	file   *os.File
	faults string
	cache  []undo
	cached int // bytes
}

// undo has the bytes that a write has replaced.
type undo struct {
	offset int64
	former []byte
}

func (d *disk) read(offset int64, length int) ([]byte, error) {
	if err := d.checkRange(offset, int64(length)); err != nil {
		return nil, err
	}
	data := make([]byte, length)
	_, err := d.file.ReadAt(data, offset)
	return data, err
}

func (d *disk) write(offset int64, data []byte) error {
	former, err := d.read(offset, len(data))
	if err != nil {
		return err
	}
	if d.cached > cacheSize {
		d.flush()
	}
	d.cache = append(d.cache, undo{offset, former})
	d.cached += len(data)
	_, err = d.file.WriteAt(data, offset)
	return err
}

func (d *disk) flush() {
	d.cache = nil
	d.cached = 0
}

// cutPower undoes the unflushed writes, except if survives returns true, and returns how many are lost.
func (d *disk) cutPower(survives func() bool) (lost int, err error) {
	for _, u := range slices.Backward(d.cache) {
		if survives() {
			continue
		}
		if _, err := d.file.WriteAt(u.former, u.offset); err != nil {
			return lost, err
		}
		lost++
	}
	d.flush()
	return lost, nil
}

// checkRange fails if the range overlaps a fault.
func (d *disk) checkRange(offset, length int64) error {
	faults, err := os.ReadFile(d.faults)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	for line := range strings.Lines(string(faults)) {
		var from, size int64
		if _, err := fmt.Sscan(line, &from, &size); err != nil {
			return fmt.Errorf("%s: %q: %w", d.faults, line, err)
		}
		if offset < from+size && from < offset+length {
			return fmt.Errorf("the %d bytes at %d are faulty", size, from)
		}
	}
	return nil
}
