package faults

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"unicode"
)

// Set records a fault that lasts until Set is called with the same summary and a nil error. It logs each change. Use it
// where a fault is noticed once or seldom, or must show at once. The summary is a constant, and log may be nil.
func Set(log *slog.Logger, summary string, err error) {
	if log == nil {
		return
	}
	detail := ""
	if err != nil {
		detail = oneLine(err.Error())
	}
	changed := true
	if h, ok := log.Handler().(handler); ok {
		changed = h.list.set(summary, detail)
	}
	if changed && err != nil {
		Unlisted(log).Warn(summary, "err", err)
	}
}

// Unlisted returns a logger whose messages are no faults of the daemon. It is only for trouble that the user learns
// of in another way, such as a pod's status.
func Unlisted(log *slog.Logger) *slog.Logger {
	if h, ok := log.Handler().(handler); ok {
		return slog.New(h.next)
	}
	return log
}

// handler adds warnings and errors to a List, whatever the level of the log.
type handler struct {
	next  slog.Handler
	list  *List
	attrs []slog.Attr
}

// Enabled implements slog.Handler.
func (h handler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn || h.next.Enabled(ctx, level)
}

// Handle implements slog.Handler.
func (h handler) Handle(ctx context.Context, r slog.Record) error {
	if r.Level >= slog.LevelWarn {
		var fields, cause string
		for _, a := range slices.AppendSeq(slices.Clip(h.attrs), r.Attrs) {
			if a.Key == "err" {
				cause = a.Value.String()
			} else {
				fields += a.String() + " "
			}
		}
		h.list.add(key{summary: r.Message, fields: oneLine(fields)}, oneLine(fields+cause))
	}
	if !h.next.Enabled(ctx, r.Level) {
		return nil
	}
	return h.next.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{next: h.next.WithAttrs(attrs), list: h.list, attrs: slices.Concat(h.attrs, attrs)}
}

// WithGroup implements slog.Handler.
func (h handler) WithGroup(name string) slog.Handler {
	return handler{next: h.next.WithGroup(name), list: h.list, attrs: h.attrs}
}

// oneLine makes a text safe for a terminal, and limits its length. Errors may quote tenants.
func oneLine(text string) string {
	blank := func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }
	return strings.Join(strings.FieldsFunc(strings.ToValidUTF8(fmt.Sprintf("%.1000s", text), "?"), blank), " ")
}
