package main

import (
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/internal/runtime/shim"
)

const (
	// ownerWait is how long a container waits for its owner. noded starts it only when the owner is about to attach.
	ownerWait = 5 * time.Minute
	// ownerGrace is how long the owner of a killed container may take to read the remaining output.
	ownerGrace = 2 * time.Second
)

// owner is the first client of a container with shim.Create.AwaitAttach. Unlike other clients, it gets every byte: the program's
// output waits for the owner, and so does the report of the program's exit, after which noded ends this process.
type owner struct {
	decide  sync.Once
	decided chan struct{} // closed when a client has claimed the container, or when it is too late for that
	// file and conn are set before decided is closed. They stay nil if no client has come.
	file *os.File
	conn *shim.Conn
}

func newOwner() *owner { return &owner{decided: make(chan struct{})} }

// claim makes a client the owner, and answers its request. It returns false if it is too late.
func (o *owner) claim(f *os.File, conn *shim.Conn) (claimed bool) {
	o.decide.Do(func() {
		claimed = true
		o.file = f
		o.conn = conn
		o.dropAfter(answer(conn, shim.Response{}, nil))
		close(o.decided)
	})
	return claimed
}

// expire ends the wait for a client. It returns false if the wait has ended before.
func (o *owner) expire() (expired bool) {
	o.decide.Do(func() {
		expired = true
		close(o.decided)
	})
	return expired
}

// hurry limits all waits for the owner, so that a client that does not read cannot keep a pod from ending.
func (o *owner) hurry() {
	o.expire()
	if o.file != nil {
		_ = o.file.SetWriteDeadline(time.Now().Add(ownerGrace)) // fails only if the client has left
	}
}

// send returns when the owner has taken the output, or has left.
func (o *owner) send(stream shim.Stream, data []byte) {
	<-o.decided
	if o.conn != nil {
		o.dropAfter(o.conn.Write(frameOf(stream), data))
	}
}

// finish tells the owner that the output is complete.
func (o *owner) finish(exit shim.Exit) {
	<-o.decided
	if o.conn != nil {
		o.dropAfter(o.conn.WriteJSON(shim.FrameExit, exit))
	}
}

// dropAfter closes the connection after a failed write, so that the client cannot take its output for complete.
func (o *owner) dropAfter(err error) {
	if err != nil {
		o.file.Close()
	}
}

// awaitOwner kills a container whose owner does not come, because its output would otherwise be lost unnoticed.
func (s *server) awaitOwner(c *container) {
	time.AfterFunc(ownerWait, func() {
		if c.owner.expire() {
			_ = s.signal(c, syscall.SIGKILL) // it may have ended
		}
	})
}
