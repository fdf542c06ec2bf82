package feed

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/routing"
)

// maxUpdate limits an update, in bytes.
const maxUpdate = 256 << 20

// follow reads one stream after the other until ctx ends. hasFile says whether the disk has a configuration.
func (f *Feed) follow(ctx context.Context, hasFile bool) {
	delay := backoff.Backoff{First: 100 * time.Millisecond, Last: 3 * time.Second}
	var logged time.Time
	for {
		began := time.Now()
		connected := false
		err := f.read(ctx, func(u routing.Update) error {
			changed, err := f.take(u)
			if err != nil {
				return err
			}
			if changed || !hasFile {
				hasFile = true
				f.fileIsStale.Send()
			}
			if !connected {
				connected = true
				logged = time.Time{}
				f.connected.Set(1)
				f.cfg.Log.Info("connected to the control plane", "revision", u.Revision)
			}
			return nil
		})
		f.connected.Set(0)
		if ctx.Err() != nil {
			return
		}
		if time.Since(logged) >= time.Minute {
			logged = time.Now()
			f.cfg.Log.Warn("get routes from the control plane failed", "err", err)
		}
		if time.Since(began) > delay.Last { // not after each update: a stream may always break after its first
			delay.Reset()
		}
		if delay.Wait(ctx) != nil {
			return
		}
	}
}

// read passes the updates of one stream to take, until either fails.
func (f *Feed) read(ctx context.Context, take func(routing.Update) error) error {
	body, err := f.cfg.API.Stream(ctx, routing.FeedPath)
	if err != nil {
		return err
	}
	defer body.Close()
	limited := &io.LimitedReader{R: body}
	lines := bufio.NewReader(limited)
	for first := true; ; {
		limited.N = maxUpdate
		line, err := lines.ReadBytes('\n')
		switch {
		case limited.N == 0:
			return fmt.Errorf("an update has more than %d bytes", maxUpdate)
		case err != nil:
			return fmt.Errorf("read the stream: %w", err)
		case len(line) == 1:
			continue
		}
		var u routing.Update
		if err := json.Unmarshal(line, &u); err != nil {
			return fmt.Errorf("parse an update: %w", err)
		}
		if first && !u.Full {
			return errors.New("the stream does not begin with a full update")
		}
		first = false
		if err := take(u); err != nil {
			return err
		}
	}
}
