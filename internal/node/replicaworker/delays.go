package replicaworker

import (
	"time"

	"github.com/wherry-project/wherry/internal/base/backoff"
)

// delays paces the steps that have failed, by name. A failed command may itself change the device, and so wake the worker.
type delays map[string]*delay

type delay struct {
	backoff.Backoff
	until time.Time
	err   error
}

// attempt calls do, unless its last attempt has failed too recently.
func (d delays) attempt(name string, do func() error) error {
	if err := d.pending(name); err != nil {
		return err
	}
	err := do()
	d.record(name, err)
	return err
}

// pending returns the error of a step that must not be repeated yet, or nil.
func (d delays) pending(name string) error {
	if last := d[name]; last != nil && time.Now().Before(last.until) {
		return last.err
	}
	return nil
}

// record notes the result of a step. A step that only waits is repeated whenever the worker wakes.
func (d delays) record(name string, err error) {
	if err == nil || isWaiting(err) {
		delete(d, name)
		return
	}
	if d[name] == nil {
		d[name] = &delay{Backoff: backoff.Backoff{First: firstDelay, Last: lastDelay}}
	}
	d[name].until = time.Now().Add(d[name].Next())
	d[name].err = err
}
