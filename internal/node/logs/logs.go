// Package logs reads containers' logs, from the beginning or the end, and follows them as they
// grow, across rotations.
package logs

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// timeFormat always has nine decimals, as in the logs of Kubernetes and Docker. time.RFC3339Nano drops trailing zeros.
const timeFormat = "2006-01-02T15:04:05.000000000Z07:00"

// Options select the part of a log to read.
type Options struct {
	// Follow continues until the container has ended or ctx ends. Without it, the copy ends where the log ended at its start.
	Follow bool
	// Since omits earlier lines. If it is set, the log begins with the runs that Archive has kept.
	Since time.Time
	// Timestamps prefixes each line with its time, in RFC 3339 format with nanoseconds, and a space.
	Timestamps bool
	// Tail is the number of lines, counted from the end, to start with; negative means all.
	Tail int64
	// Limit is the maximum number of bytes to write; negative means no limit.
	Limit int64
}

const (
	readSize  = 64 << 10
	writeSize = 32 << 10
)

// errLimit ends a copy that has reached Options.Limit.
var errLimit = errors.New("limit reached")

// Logs copies the log at path, with its rotated files, to out. The caller closes ended when the
// container has ended and all its output is in the log. If the log does not exist, the error is
// os.ErrNotExist.
func Logs(ctx context.Context, path string, ended <-chan struct{}, o Options, out io.Writer) (err error) {
	c := &copier{o: o, out: bufio.NewWriterSize(out, writeSize), left: o.Limit}
	var w *watch
	if o.Follow {
		if w, err = processNotifier.add(path); err != nil {
			return err
		}
		defer processNotifier.remove(w)
	}
	files, err := open(path)
	if err != nil {
		return err
	}
	defer func() { closeAll(files) }()
	var earlier []*os.File
	if !o.Since.IsZero() {
		earlier, err = openEarlier(files[0])
		if err != nil {
			return err
		}
		defer closeAll(earlier)
	}
	parts, err := contents(slices.Concat(earlier, files))
	if err != nil {
		return err
	}
	if o.Tail >= 0 {
		total, err := count(ctx, parts, o.Since)
		if err != nil {
			return err
		}
		c.skip = max(total-o.Tail, 0)
	}
	if !o.Follow {
		return c.end(c.parts(ctx, parts))
	}
	if err := c.parts(ctx, parts[:len(parts)-1]); err != nil {
		return c.end(err)
	}
	closeAll(earlier)
	closeAll(files[:len(files)-1])
	newest := files[len(files)-1]
	names := make([]string, len(files))
	for i, f := range files {
		names[i] = f.Name()
	}
	c.first = before(names)
	c.read = 0
	files = nil
	return c.end(c.grow(ctx, newest, path, w, ended))
}

// open opens a consistent set of the log's files, oldest first.
func open(path string) ([]*os.File, error) {
	for {
		names, err := list(path)
		if err != nil {
			return nil, err
		}
		files, err := openAll(names)
		now, lerr := list(path)
		switch {
		case lerr != nil:
			closeAll(files)
			return nil, lerr
		case !slices.Equal(now, names): // the log was rotated meanwhile
			closeAll(files)
		case err == nil:
			return files, nil
		case errors.Is(err, os.ErrNotExist) && len(files) > 0 && len(files) == len(names)-1:
			return files, nil // rotated, and the new file does not exist yet
		default:
			closeAll(files)
			return nil, err
		}
	}
}

// openAll opens files in order and stops at the first that fails.
func openAll(names []string) ([]*os.File, error) {
	var files []*os.File
	for _, name := range names {
		f, err := os.Open(name)
		if err != nil {
			return files, err
		}
		files = append(files, f)
	}
	return files, nil
}

// list returns the names of the log's files, oldest first.
func list(path string) ([]string, error) {
	old, err := shim.RotatedLogs(path)
	if err != nil {
		return nil, fmt.Errorf("find rotated logs: %w", err)
	}
	return append(old, path), nil
}

// before returns the number of whole lines that the log had before the last of the given
// consecutive files. It is negative if the names do not contain that number.
func before(names []string) int64 {
	last := len(names) - 1
	if first, _, ok := shim.RotatedLines(names[last]); ok {
		return first
	}
	if last == 0 {
		return 0 // never rotated
	}
	if _, end, ok := shim.RotatedLines(names[last-1]); ok {
		return end
	}
	return -1
}

func closeAll(files []*os.File) {
	for _, f := range files {
		_ = f.Close() // only read
	}
}

// contents returns the bytes that each file has now.
func contents(files []*os.File) ([]*io.SectionReader, error) {
	var parts []*io.SectionReader
	for _, f := range files {
		info, err := f.Stat()
		if err != nil {
			return nil, err
		}
		parts = append(parts, io.NewSectionReader(f, 0, info.Size()))
	}
	return parts, nil
}

// count returns the number of whole lines in the parts that are not older than since.
func count(ctx context.Context, parts []*io.SectionReader, since time.Time) (int64, error) {
	n := int64(0)
	c := &copier{o: Options{Since: since}, each: func(l shim.Line) {
		if !l.Partial {
			n++
		}
	}}
	err := c.parts(ctx, parts)
	return n, err
}

// copier writes the lines of a log that its options select.
type copier struct {
	o    Options
	out  *bufio.Writer
	left int64
	skip int64
	each func(shim.Line) // if set, instead of writing
	mid  bool            // the last line was partial, so its continuation gets no timestamp

	// State of the file being followed: the number of whole lines in the log before it (negative if
	// unknown), the number of lines read from it, and the time of the last line.
	first, read int64
	last        time.Time
}

// end flushes the buffered output.
func (c *copier) end(err error) error {
	if errors.Is(err, errLimit) {
		err = nil
	}
	return errors.Join(err, c.out.Flush())
}

// parts copies each part from its beginning.
func (c *copier) parts(ctx context.Context, parts []*io.SectionReader) error {
	for _, part := range parts {
		r := bufio.NewReaderSize(io.NewSectionReader(part, 0, part.Size()), readSize)
		if _, err := c.lines(ctx, r, nil); err != nil {
			return err
		}
	}
	return nil
}

// lines copies whole lines until the end of r and returns the incomplete line that remains.
func (c *copier) lines(ctx context.Context, r *bufio.Reader, rest []byte) ([]byte, error) {
	for {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		b, err := r.ReadSlice('\n')
		if len(rest) > 0 || err != nil {
			if len(rest)+len(b) <= maxLine { // the shim never writes longer lines
				rest = append(rest, b...)
			}
		}
		switch {
		case errors.Is(err, bufio.ErrBufferFull):
			continue
		case errors.Is(err, io.EOF):
			return rest, nil
		case err != nil:
			return nil, err
		}
		if len(rest) > 0 {
			b = rest
		}
		if err := c.line(b); err != nil {
			return nil, err
		}
		rest = rest[:0]
	}
}

// maxLine is the maximum length of a log line, including its time and tag.
const maxLine = shim.MaxLine + 256

func (c *copier) line(b []byte) error {
	l, err := shim.ParseLine(b)
	if err != nil {
		return nil //nolint:nilerr // an incomplete line, left by a crash, has no valid time
	}
	c.last = l.Time
	if !l.Partial {
		c.read++
	}
	if l.Time.Before(c.o.Since) {
		return nil
	}
	if c.each != nil {
		c.each(l)
		return nil
	}
	if c.skip > 0 {
		if !l.Partial {
			c.skip--
		}
		return nil
	}
	if c.o.Timestamps && !c.mid {
		if err := c.write(l.Time.UTC().AppendFormat(nil, timeFormat+" ")); err != nil {
			return err
		}
	}
	c.mid = l.Partial
	if err := c.write(l.Text); err != nil || l.Partial {
		return err
	}
	return c.write([]byte{'\n'})
}

func (c *copier) write(b []byte) error {
	if c.left >= 0 && int64(len(b)) >= c.left {
		if _, err := c.out.Write(b[:c.left]); err != nil {
			return err
		}
		c.left = 0
		return errLimit
	}
	if c.left >= 0 {
		c.left -= int64(len(b))
	}
	_, err := c.out.Write(b)
	return err
}

// follows switches to the last file in names, which lists the log's files up to that file. If names
// has only one entry, the file that was read has been deleted, possibly with some of its
// successors; follows then reports the number of missing lines in the output.
func (c *copier) follows(names []string) error {
	was := c.first + c.read
	known := c.first >= 0
	c.first = before(names)
	c.read = 0
	if len(names) > 1 {
		return nil
	}
	first, _, ok := shim.RotatedLines(names[0])
	if !ok {
		c.first = -1
		known = false
	}
	if known && first <= was {
		return nil
	}
	text := "[wherry: lines are missing here: the log was rotated faster than it was read]\n"
	if known {
		text = fmt.Sprintf("[wherry: lines lost: %d; the log was rotated faster than it was read]\n", first-was)
	}
	if c.mid {
		text = "\n" + text
		c.mid = false
	} else if c.o.Timestamps {
		text = c.last.UTC().Format(timeFormat) + " " + text
	}
	return c.write([]byte(text))
}

// grow copies the newest file, what is appended to it, and its successors. It closes f.
func (c *copier) grow(ctx context.Context, f *os.File, path string, w *watch, ended <-chan struct{}) error {
	defer func() { _ = f.Close() }() // only read
	var rest []byte
	var err error
	over := false
	r := bufio.NewReaderSize(f, readSize)
	for {
		if rest, err = c.lines(ctx, r, rest); err != nil {
			return err
		}
		next, names, err := successor(f, path)
		if err != nil {
			return err
		}
		if next != nil {
			// Read the lines written between the last read and the rotation.
			rest, err = c.lines(ctx, r, rest)
			if err == nil {
				err = c.follows(names)
			}
			if err != nil {
				return errors.Join(err, next.Close())
			}
			_ = f.Close() // only read
			f = next
			rest = rest[:0]
			r.Reset(f)
			continue
		}
		if over {
			return nil
		}
		if err := c.out.Flush(); err != nil {
			return err
		}
		if over, err = w.wait(ctx, ended); err != nil {
			return err
		}
	}
}

// successor opens the file that follows f. It returns nil if f is the newest, or if the next file
// does not exist yet; the watch reports when it does. If f has been deleted, successor opens the
// oldest remaining file. upTo contains the names of the log's files up to next.
func successor(f *os.File, path string) (next *os.File, upTo []string, err error) {
	was, err := f.Stat()
	if err != nil {
		return nil, nil, err
	}
	for {
		if is, err := os.Stat(path); err == nil && os.SameFile(was, is) {
			return nil, nil, nil
		}
		names, err := list(path)
		if err != nil {
			return nil, nil, nil //nolint:nilerr // the directory was deleted, so there is no successor
		}
		after := 0
		for i, name := range names {
			if is, err := os.Stat(name); err == nil && os.SameFile(was, is) {
				after = i + 1
			}
		}
		if after == len(names) {
			continue // f was the newest a moment ago: look again
		}
		next, err := os.Open(names[after])
		if now, lerr := list(path); lerr == nil && !slices.Equal(now, names) {
			if err == nil {
				_ = next.Close() // only read
			}
			continue // the log was rotated meanwhile
		}
		if err != nil {
			return nil, nil, nil //nolint:nilerr // the newest file does not exist yet
		}
		return next, names[:after+1], nil
	}
}
