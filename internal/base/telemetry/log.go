// Package telemetry creates loggers and metrics registries, which are passed to the parts of a
// program. Neither is ever global.
package telemetry

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"

	"github.com/wherry-project/wherry/internal/base/messages"
)

// NewLogger returns a logger that writes records of at least the given level to f. If f is
// connected to the journal, as for services of systemd, it uses the journal's format; otherwise
// it writes text lines with time and level.
func NewLogger(f *os.File, level slog.Leveler) *slog.Logger {
	if isJournal(f, os.Getenv("JOURNAL_STREAM")) {
		return slog.New(NewJournal(f, level))
	}
	return slog.New(slog.NewTextHandler(f, &slog.HandlerOptions{Level: level, ReplaceAttr: shorten}))
}

// maxValue limits a text or an error in a log, in bytes. An error can quote a whole object, and would push the other entries out.
const maxValue = 16 << 10

func shorten(_ []string, a slog.Attr) slog.Attr {
	var text string
	switch a.Value.Kind() {
	case slog.KindString:
		text = a.Value.String()
	case slog.KindAny:
		if err, isError := a.Value.Any().(error); isError {
			text = fmt.Sprint(err) // unlike Error, it accepts a nil pointer
		}
	}
	if len(text) > maxValue {
		return slog.String(a.Key, messages.ShortenBytes(text, maxValue)+"...")
	}
	return a
}

// ParseLevel parses debug, info, warn or error.
func ParseLevel(text string) (slog.Level, error) {
	var l slog.Level
	err := l.UnmarshalText([]byte(text))
	return l, err
}

// Journal is a handler that writes lines in the format that journald expects on a service's
// standard error: with a priority prefix (<6>), and without the time and level, which the journal
// records itself.
type Journal struct {
	level slog.Leveler
	// There is one text handler per priority, because a handler writes complete lines.
	debug, info, warn, err slog.Handler
}

// NewJournal returns a Journal that writes records of at least the given level to w.
func NewJournal(w io.Writer, level slog.Leveler) *Journal {
	text := func(priority string) slog.Handler {
		return slog.NewTextHandler(prefixed{w, priority}, &slog.HandlerOptions{Level: level, ReplaceAttr: dropKnown})
	}
	return &Journal{level: level, debug: text("<7>"), info: text("<6>"), warn: text("<4>"), err: text("<3>")}
}

// dropKnown removes the attributes that the journal records itself, and shortens the others.
func dropKnown(groups []string, a slog.Attr) slog.Attr {
	if len(groups) == 0 && (a.Key == slog.TimeKey || a.Key == slog.LevelKey) {
		return slog.Attr{}
	}
	return shorten(groups, a)
}

// prefixed writes each line with a priority prefix, in a single write.
type prefixed struct {
	w        io.Writer
	priority string
}

// Write writes one line.
func (p prefixed) Write(line []byte) (int, error) {
	_, err := p.w.Write(append([]byte(p.priority), line...))
	return len(line), err
}

// Enabled reports whether records of level l are written.
func (j *Journal) Enabled(_ context.Context, l slog.Level) bool { return l >= j.level.Level() }

// Handle writes one record.
func (j *Journal) Handle(ctx context.Context, r slog.Record) error {
	h := j.debug
	switch {
	case r.Level >= slog.LevelError:
		h = j.err
	case r.Level >= slog.LevelWarn:
		h = j.warn
	case r.Level >= slog.LevelInfo:
		h = j.info
	}
	return h.Handle(ctx, r)
}

// WithAttrs returns a handler that adds attrs to every record.
func (j *Journal) WithAttrs(attrs []slog.Attr) slog.Handler {
	return j.each(func(h slog.Handler) slog.Handler { return h.WithAttrs(attrs) })
}

// WithGroup returns a handler that puts later attributes under name.
func (j *Journal) WithGroup(name string) slog.Handler {
	return j.each(func(h slog.Handler) slog.Handler { return h.WithGroup(name) })
}

func (j *Journal) each(f func(slog.Handler) slog.Handler) *Journal {
	return &Journal{level: j.level, debug: f(j.debug), info: f(j.info), warn: f(j.warn), err: f(j.err)}
}
