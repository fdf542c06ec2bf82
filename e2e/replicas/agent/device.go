package main

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/wherry-project/wherry/internal/volumes/drbd"
)

// DeviceCall is a call of a method of the device vMINOR, or of the driver's device for Handle.
type DeviceCall struct {
	Method         string
	Handle         string
	Minor          int
	Data, Metadata string
	Complete       bool
	Peer           drbd.Peer
}

// timeout is the longest that package drbd accepts.
const timeout = 30 * time.Second

func (a *Agent) device(c DeviceCall) (drbd.Device, error) {
	if c.Handle == "" {
		return drbd.Kernel{Name: fmt.Sprint("v", c.Minor), Minor: c.Minor, Data: c.Data, Metadata: c.Metadata, Timeout: timeout}, nil
	}
	s, err := a.storage()
	if err != nil {
		return nil, err
	}
	return s.driver.Replicas.Device(c.Handle, s.lock), nil
}

// Device calls a method of a device.
func (a *Agent) Device(c DeviceCall, state *drbd.State) error {
	ctx := context.Background()
	d, err := a.device(c)
	if err != nil {
		return err
	}
	switch c.Method {
	case "State":
		*state, err = d.State(ctx)
		return err
	case "Format":
		return d.Format(ctx, c.Complete)
	case "Connect":
		return d.Connect(ctx, c.Peer)
	}
	method, ok := map[string]func(context.Context) error{
		"Attach": d.Attach, "Detach": d.Detach, "Disconnect": d.Disconnect, "Promote": d.Promote, "Demote": d.Demote,
		"Resume": d.Resume, "Flush": d.Flush, "Resize": d.Resize,
	}[c.Method]
	if !ok {
		return fmt.Errorf("a device has no method %s", c.Method)
	}
	return method(ctx)
}

// Changes returns how often Watch has reported a change. The first call starts a Watch that lasts as long as the guest.
func (a *Agent) Changes(c DeviceCall, count *int64) error {
	d, err := a.device(c)
	if err != nil {
		return err
	}
	entry, started := a.changes.LoadOrStore(fmt.Sprint(c.Handle, c.Minor), new(atomic.Int64))
	changes := entry.(*atomic.Int64)
	if !started {
		go func() {
			fmt.Fprintln(os.Stderr, "agent:", d.Watch(context.Background(), func() { changes.Add(1) }))
		}()
	}
	*count = changes.Load()
	return nil
}
