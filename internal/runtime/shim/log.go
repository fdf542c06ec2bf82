package shim

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sort"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Stream is the stream a log line came from.
type Stream string

// The streams of a program.
const (
	Stdout Stream = "stdout"
	Stderr Stream = "stderr"
)

// MaxLine is the maximum length of a log line's text, in bytes. Longer lines are split into partial
// ones.
const MaxLine = 16 << 10

// Line is one line of a log in the CRI format: time, stream, F or P, text.
type Line struct {
	Time   time.Time
	Stream Stream
	// Partial means that the program's line continues in the next log line of the same stream.
	Partial bool
	// Text excludes the line end.
	Text []byte
}

// AppendLine appends l in the log's format.
func AppendLine(dst []byte, l Line) []byte {
	dst = l.Time.UTC().AppendFormat(dst, time.RFC3339Nano)
	dst = append(dst, ' ')
	dst = append(dst, l.Stream...)
	if l.Partial {
		dst = append(dst, " P "...)
	} else {
		dst = append(dst, " F "...)
	}
	dst = append(dst, l.Text...)
	return append(dst, '\n')
}

// ParseLine parses a log line, with or without its line end. Text refers to memory of b.
func ParseLine(b []byte) (Line, error) {
	b = bytes.TrimSuffix(b, []byte{'\n'})
	stamp, rest, ok1 := bytes.Cut(b, []byte{' '})
	stream, rest, ok2 := bytes.Cut(rest, []byte{' '})
	tag, text, ok3 := bytes.Cut(rest, []byte{' '})
	if !ok1 || !ok2 {
		return Line{}, fmt.Errorf("log line %.80q is not `time stream tag text`", b)
	}
	if !ok3 {
		// The line ends after its tag.
		tag = rest
		text = nil
	}
	t, err := time.Parse(time.RFC3339Nano, string(stamp))
	if err != nil {
		return Line{}, fmt.Errorf("log line %.80q: %w", b, err)
	}
	l := Line{Time: t, Stream: Stream(stream), Text: text}
	if l.Stream != Stdout && l.Stream != Stderr {
		return Line{}, fmt.Errorf("log line %.80q: unknown stream %q", b, stream)
	}
	// There may be several tags, joined by colons; the first is F or P.
	first, _, _ := strings.Cut(string(tag), ":")
	switch first {
	case "F":
	case "P":
		l.Partial = true
	default:
		return Line{}, fmt.Errorf("log line %.80q: unknown tag %q", b, tag)
	}
	return l, nil
}

// Log is a container's log file. It is safe for concurrent use by several streams.
type Log struct {
	mu       sync.Mutex
	path     string
	maxSize  int64
	maxFiles int
	f        *os.File
	size     int64
	// first is the number of complete lines written before this file, and lines the number in this file.
	first, lines int64
	now          func() time.Time
	// lost is the number of bytes that could not be written since the last successful write.
	lost int64
}

// Default limits of a log.
const (
	DefaultLogSize  = 10 << 20
	DefaultLogFiles = 5
)

// OpenLog opens the log at path for appending. It creates the log and its directory if necessary. A
// file contains at most maxSize bytes, and at most maxFiles files are kept, including the newest; 0
// selects the defaults. If the disk is too full for a new file, Write creates the log later.
func OpenLog(path string, maxSize int64, maxFiles int) (*Log, error) {
	if maxSize <= 0 {
		maxSize = DefaultLogSize
	}
	if maxFiles <= 0 {
		maxFiles = DefaultLogFiles
	}
	l := &Log{path: path, maxSize: maxSize, maxFiles: maxFiles, now: time.Now}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, err
	}
	old, err := RotatedLogs(path)
	if err != nil {
		return nil, err
	}
	if len(old) > 0 {
		_, l.first, _ = RotatedLines(old[len(old)-1])
	}
	if err := l.openLocked(); err != nil && !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, syscall.EDQUOT) {
		return nil, err
	}
	return l, nil
}

func (l *Log) openLocked() error {
	f, err := os.OpenFile(l.path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o640)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err != nil {
		f.Close()
		return err
	}
	l.f = f
	l.size = info.Size()
	l.lines = 0
	if l.size > 0 { // written by an earlier shim, or before an error
		if b, err := os.ReadFile(l.path); err == nil {
			l.lines = completeLines(b)
		}
	}
	return nil
}

// completeLines returns the number of lines in b that are not partial.
func completeLines(b []byte) int64 {
	n := int64(0)
	for len(b) > 0 {
		line, rest, _ := bytes.Cut(b, []byte{'\n'})
		_, line, _ = bytes.Cut(line, []byte{' '})
		_, line, _ = bytes.Cut(line, []byte{' '})
		if len(line) > 0 && line[0] == 'F' {
			n++
		}
		b = rest
	}
	return n
}

// Write appends whole lines. It rotates the log first if they do not fit. If writing fails, for
// example on a full disk, the lines are lost and the program continues; the log records the loss as
// soon as it can be written again.
func (l *Log) Write(lines []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.f != nil && l.size > 0 && l.size+int64(len(lines)) > l.maxSize {
		if err := l.rotateLocked(); err != nil && l.f == nil {
			l.lost += int64(len(lines))
			return 0, err
		}
	}
	if l.f == nil {
		if err := l.openLocked(); err != nil {
			l.lost += int64(len(lines))
			return 0, err
		}
	}
	if l.lost > 0 {
		note := AppendLine(nil, Line{Time: l.now(), Stream: Stderr,
			Text: fmt.Appendf(nil, "[wherry: %d bytes of log were lost: the log could not be written]", l.lost)})
		lines = append(note, lines...)
	}
	n, err := l.f.Write(lines)
	l.size += int64(n)
	l.lines += completeLines(lines[:n])
	if err != nil {
		l.lost += int64(len(lines) - n)
		// Remove a partially written line, so that the next line is not appended to it.
		if n > 0 && lines[n-1] != '\n' && l.f.Truncate(l.size-int64(tail(lines[:n]))) == nil {
			l.size -= int64(tail(lines[:n]))
		}
		return n, err
	}
	l.lost = 0
	return n, nil
}

// tail returns the number of bytes after the last line end.
func tail(b []byte) int { return len(b) - 1 - bytes.LastIndexByte(b, '\n') }

// Rotate renames the current file and continues in a new one.
func (l *Log) Rotate() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.rotateLocked()
}

// rotateLocked leaves the log open, with the old file if the rename failed.
func (l *Log) rotateLocked() error {
	name := fmt.Sprintf("%s.%s.%d-%d", l.path, l.now().UTC().Format("20060102-150405.000000000"), l.first, l.first+l.lines)
	if err := os.Rename(l.path, name); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	l.first += l.lines
	old := l.f
	l.f = nil
	if old != nil {
		old.Close()
	}
	err := l.openLocked()
	l.pruneLocked()
	return err
}

func (l *Log) pruneLocked() {
	files, err := RotatedLogs(l.path)
	if err != nil {
		return
	}
	for len(files) > l.maxFiles-1 {
		os.Remove(files[0])
		files = files[1:]
	}
}

// Close closes the file.
func (l *Log) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.f == nil {
		return nil
	}
	err := l.f.Close()
	l.f = nil
	return err
}

// RotatedLogs returns the rotated files of the log at path, the oldest first.
// The newest lines are in path itself.
func RotatedLogs(path string) ([]string, error) {
	entries, err := os.ReadDir(filepath.Dir(path))
	if err != nil {
		return nil, err
	}
	var files []string
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), filepath.Base(path)+".") {
			files = append(files, filepath.Join(filepath.Dir(path), e.Name()))
		}
	}
	// Line numbers decide, because the clock may have been set back. ReadDir has sorted ties by date.
	sort.SliceStable(files, func(i, j int) bool {
		a, aEnd, _ := RotatedLines(files[i])
		b, bEnd, _ := RotatedLines(files[j])
		if a != b {
			return a < b
		}
		return aEnd < bEnd
	})
	return files, nil
}

// RotatedLines returns the range [first, end) of the complete lines that a rotated file contains,
// counted from 0 over the whole log. ok is false for other names, such as the current file's.
func RotatedLines(name string) (first, end int64, ok bool) {
	from, to, _ := strings.Cut(name[strings.LastIndexByte(name, '.')+1:], "-")
	first, err1 := strconv.ParseInt(from, 10, 64)
	end, err2 := strconv.ParseInt(to, 10, 64)
	return first, end, err1 == nil && err2 == nil
}

// Lines splits a program's output into log lines. Call Flush at the end of the output, which may be
// in the middle of a line.
type Lines struct {
	stream Stream
	held   []byte // start of an incomplete line, at most MaxLine bytes
	buf    []byte
}

// NewLines returns a splitter for one stream.
func NewLines(s Stream) *Lines { return &Lines{stream: s} }

// Append adds output and returns the log lines that are now complete. They are valid until the next
// call.
func (l *Lines) Append(out []byte, at time.Time) []byte {
	l.buf = l.buf[:0]
	for len(out) > 0 {
		i := bytes.IndexByte(out, '\n')
		text := out
		complete := false
		if i >= 0 {
			text = out[:i]
			complete = true
		}
		if room := MaxLine - len(l.held); len(text) > room {
			l.line(text[:room], at, true)
			out = out[room:]
			continue
		}
		if !complete {
			l.held = append(l.held, text...)
			break
		}
		l.line(text, at, false)
		out = out[i+1:]
	}
	lines := l.buf
	if cap(l.buf) > 4*MaxLine {
		l.buf = nil // short lines grow fiftyfold with their timestamps, and the next call may never come
	}
	return lines
}

// Flush returns the remaining output as a last line, which is marked partial because it has no line
// end.
func (l *Lines) Flush(at time.Time) []byte {
	l.buf = l.buf[:0]
	if len(l.held) > 0 {
		l.line(nil, at, true)
	}
	return l.buf
}

func (l *Lines) line(text []byte, at time.Time, partial bool) {
	if len(l.held) > 0 {
		l.held = append(l.held, text...)
		text = l.held
	}
	l.buf = AppendLine(l.buf, Line{Time: at, Stream: l.stream, Partial: partial, Text: text})
	l.held = l.held[:0]
}
