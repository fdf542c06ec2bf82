// Package shim is shared by noded and the pods' shims (cmd/podshim). It defines the messages on a
// shim's socket, the files in which a shim records how containers ended, the log format and its
// rotation, and a pod's cgroups.
//
// It imports only the standard library, and neither net nor log, because every pod's shim pays for
// the memory of what this package links.
package shim

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"syscall"
	"time"
)

// Format is the format version in every message and file of this package. noded supports shims of
// every version up to its own. A shim rejects newer versions with an error.
const Format = 1

// Op is the operation of a Request.
type Op string

// The operations of a shim. Exec, Attach and Watch take over the connection, which then carries
// further frames for that request. After any other operation, the next request may follow.
const (
	OpHello  Op = "hello"  // identify the shim
	OpCreate Op = "create" // create and start a container
	OpSignal Op = "signal" // send a signal to a container; SIGKILL goes to all its processes
	OpRemove Op = "remove" // kill a container if it runs, and forget it
	OpRotate Op = "rotate" // rotate a container's log
	OpExec   Op = "exec"   // run another program in a container
	OpSpawn  Op = "spawn"  // start another program in a container, and discard its output
	OpAttach Op = "attach" // connect to the streams of a container's program
	OpWatch  Op = "watch"  // report all containers, then each start and end
	OpStop   Op = "stop"   // kill and forget all containers, then exit
)

// Request is a request of noded to a shim.
type Request struct {
	Format    int     `json:"format"`
	Op        Op      `json:"op"`
	Container string  `json:"container,omitempty"`
	Signal    int     `json:"signal,omitempty"`
	Create    *Create `json:"create,omitempty"`
	Exec      *Exec   `json:"exec,omitempty"`
}

// Create is the part of a container's configuration that the shim uses. It passes the rest to
// podrun unchanged.
type Create struct {
	Launch    Launch `json:"launch"`
	TTY       bool   `json:"tty,omitempty"`
	Stdin     bool   `json:"stdin,omitempty"`
	StdinOnce bool   `json:"stdinOnce,omitempty"`
	// AwaitAttach is that of runtime.ContainerConfig.
	AwaitAttach bool `json:"awaitAttach,omitempty"`
	// LogPath is absolute, or empty for no log.
	LogPath     string `json:"logPath,omitempty"`
	LogMaxSize  int64  `json:"logMaxSize,omitempty"`
	LogMaxFiles int    `json:"logMaxFiles,omitempty"`
	// Journal is that of runtime.ContainerConfig.
	Journal []string `json:"journal,omitempty"`
	// OwnPIDs means that the container has its own PID namespace, so killing its process 1 ends all
	// its processes.
	OwnPIDs bool `json:"ownPIDs,omitempty"`
	// Tracer means that the container may trace processes of other containers.
	Tracer bool `json:"tracer,omitempty"`
	// Devices are the paths of the container's additional devices on the host.
	Devices []string `json:"devices,omitempty"`
}

// Exec is a request to run another program in a running container.
type Exec struct {
	// Config is a runtime.ExecConfig, for podrun.
	Config json.RawMessage `json:"config"`
	TTY    bool            `json:"tty,omitempty"`
	Stdin  bool            `json:"stdin,omitempty"`
	Size   *Size           `json:"size,omitempty"`
}

// Size is the size of a terminal, in characters.
type Size struct {
	Width  uint16 `json:"width"`
	Height uint16 `json:"height"`
}

// Launch is podrun's input, on file descriptor 3.
type Launch struct {
	Format int    `json:"format"`
	Op     Op     `json:"op"` // OpCreate or OpExec
	ID     string `json:"id"` // see StateID
	// Dir is the container's directory below the state directory. RunDir is where libcontainer stores
	// its state.
	Dir    string `json:"dir"`
	RunDir string `json:"runDir"`
	// Cgroup is the container's cgroup, relative to each hierarchy's mount.
	Cgroup string `json:"cgroup"`
	// NetNS and PIDNS are the namespaces to join. All other namespaces are inherited from the shim.
	NetNS   string `json:"netns,omitempty"`
	PIDNS   string `json:"pidns,omitempty"`
	HostPID bool   `json:"hostPID,omitempty"`
	// Shm is the sandbox's /dev/shm on the host.
	Shm string `json:"shm,omitempty"`
	// SharedProc is the result of Pod.SharedProc.
	SharedProc string `json:"sharedProc,omitempty"`
	// Cache is a directory for data that all containers share.
	Cache string `json:"cache,omitempty"`
	// Config is a runtime.ContainerConfig.
	Config json.RawMessage `json:"config,omitempty"`
	// The remaining fields are for OpExec.
	Exec   json.RawMessage `json:"exec,omitempty"` // a runtime.ExecConfig
	Size   *Size           `json:"size,omitempty"`
	Result *Launched       `json:"result,omitempty"` // the result of the container's launch
}

// Launched is podrun's answer, on file descriptor 4.
type Launched struct {
	Format   int      `json:"format"`
	PID      int      `json:"pid,omitempty"`
	UID      int      `json:"uid"`
	GID      int      `json:"gid"`
	Groups   []int    `json:"groups,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
	Error    *Error   `json:"error,omitempty"`
	// Process is set by a runner, unless the program has ended already.
	Process *Process `json:"process,omitempty"`
}

// ErrorKind classifies an Error for noded.
type ErrorKind string

// The kinds of Error.
const (
	KindStart      ErrorKind = "start"     // the program could not be started
	KindNoCommand  ErrorKind = "nocommand" // because of the program itself
	KindInvalid    ErrorKind = "invalid"   // the request cannot be carried out
	KindNotFound   ErrorKind = "notfound"
	KindExists     ErrorKind = "exists"
	KindNotRunning ErrorKind = "notrunning"
	KindInternal   ErrorKind = "internal"
)

// Error is a failure, as sent over the connection.
type Error struct {
	Kind    ErrorKind `json:"kind"`
	Message string    `json:"message"`
}

// Error returns the message.
func (e *Error) Error() string { return e.Message }

// Errorf makes an Error.
func Errorf(kind ErrorKind, format string, args ...any) *Error {
	return &Error{Kind: kind, Message: fmt.Sprintf(format, args...)}
}

// AsError returns err as an Error. Other types of error get KindInternal.
func AsError(err error) *Error {
	if err == nil {
		return nil
	}
	var e *Error
	if errors.As(err, &e) {
		return e
	}
	return &Error{Kind: KindInternal, Message: err.Error()}
}

// Response is the answer to a Request. A Watch gets a sequence of Responses, of which the first
// contains all containers.
type Response struct {
	Format     int        `json:"format"`
	Error      *Error     `json:"error,omitempty"`
	PID        int        `json:"pid,omitempty"`   // of the shim, in Hello
	PIDNS      string     `json:"pidns,omitempty"` // the shared PID namespace, in Hello
	Container  *Record    `json:"container,omitempty"`
	Containers []Progress `json:"containers,omitempty"`
}

// Progress is the state of a container. Exit is nil while it runs.
type Progress struct {
	ID   string `json:"id"`
	Exit *Exit  `json:"exit,omitempty"`
}

// Record is what a shim stores on disk about a container that it started.
type Record struct {
	Format    int       `json:"format"`
	ID        string    `json:"id"`
	StartedAt time.Time `json:"startedAt"`
	Create    Create    `json:"create"`
	Launched  Launched  `json:"launched"`
}

// Exit describes how a container, or a program run by Exec, ended.
type Exit struct {
	Format     int       `json:"format"`
	Code       int       `json:"code"` // 128 + Signal after a signal
	Signal     int       `json:"signal,omitempty"`
	OOMKilled  bool      `json:"oomKilled,omitempty"`
	FinishedAt time.Time `json:"finishedAt"`
}

// ExitOf returns the Exit of a process that has just ended.
func ExitOf(ws syscall.WaitStatus) Exit {
	e := Exit{Format: Format, Code: ws.ExitStatus(), FinishedAt: time.Now()}
	if ws.Signaled() {
		e.Signal = int(ws.Signal())
		e.Code = 128 + e.Signal
	}
	return e
}

// FrameKind is the type of a frame's payload.
type FrameKind byte

// The kinds of frame. All but FrameMessage are used by Exec and Attach only.
const (
	FrameMessage FrameKind = 'm' // a Request or Response
	FrameStdin   FrameKind = 'i' // an empty payload closes stdin
	FrameStdout  FrameKind = 'o'
	FrameStderr  FrameKind = 'e'
	FrameResize  FrameKind = 'r' // a Size
	FrameExit    FrameKind = 'x' // an Exit, the last frame of Exec and Attach
	FrameError   FrameKind = '!' // an Error, sent in place of FrameExit
)

// MaxFrame is the maximum size of a frame's payload, in bytes. Frames of streams contain at most
// MaxChunk.
const (
	MaxFrame = 8 << 20
	MaxChunk = 32 << 10
)

// Conn sends and receives frames over a connection. A frame consists of one byte for its kind, four
// for its length, and the payload. Concurrent writes are allowed, concurrent reads are not.
type Conn struct {
	rw  io.ReadWriter
	mu  sync.Mutex
	out []byte
	in  []byte
}

// NewConn returns a Conn over rw.
func NewConn(rw io.ReadWriter) *Conn { return &Conn{rw: rw} }

// Write sends one frame.
func (c *Conn) Write(kind FrameKind, payload []byte) error {
	if len(payload) > MaxFrame {
		return fmt.Errorf("a message of %d bytes exceeds a shim's maximum of %d", len(payload), MaxFrame)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.out = append(c.out[:0], byte(kind), 0, 0, 0, 0)
	binary.BigEndian.PutUint32(c.out[1:], uint32(len(payload)))
	c.out = append(c.out, payload...)
	_, err := c.rw.Write(c.out)
	if cap(c.out) > 2*MaxChunk {
		c.out = nil
	}
	return err
}

// WriteJSON sends v as JSON in one frame.
func (c *Conn) WriteJSON(kind FrameKind, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return c.Write(kind, b)
}

// Read returns the next frame. The payload is valid until the next Read.
func (c *Conn) Read() (FrameKind, []byte, error) {
	var head [5]byte
	if _, err := io.ReadFull(c.rw, head[:]); err != nil {
		return 0, nil, err
	}
	n := int(binary.BigEndian.Uint32(head[1:]))
	if n > MaxFrame {
		return 0, nil, fmt.Errorf("frame of %d bytes exceeds the maximum of %d: the peer uses another protocol", n, MaxFrame)
	}
	oversized := cap(c.in) > 2*MaxChunk && n <= MaxChunk // left by one large frame
	if cap(c.in) < n || oversized {
		c.in = make([]byte, n)
	}
	c.in = c.in[:n]
	if _, err := io.ReadFull(c.rw, c.in); err != nil {
		return 0, nil, noEOF(err)
	}
	return FrameKind(head[0]), c.in, nil
}

// ReadRequest returns the next request, or io.EOF at the end of the connection.
func (c *Conn) ReadRequest() (*Request, error) {
	var req Request
	if err := c.ReadJSON(&req); err != nil {
		return nil, err
	}
	return &req, checkFormat("shim request", req.Format)
}

// ReadResponse returns the next response. If the response contains a failure, it is returned as the
// error.
func (c *Conn) ReadResponse() (*Response, error) {
	var resp Response
	if err := c.ReadJSON(&resp); err != nil {
		return nil, err
	}
	if err := checkFormat("shim response", resp.Format); err != nil {
		return nil, err
	}
	if resp.Error != nil {
		return nil, resp.Error
	}
	return &resp, nil
}

// Call sends a request and returns its response.
func (c *Conn) Call(req Request) (*Response, error) {
	req.Format = Format
	if err := c.WriteJSON(FrameMessage, req); err != nil {
		return nil, err
	}
	resp, err := c.ReadResponse()
	return resp, noEOF(err)
}

// ReadJSON reads the next frame, which must be a FrameMessage, into v.
func (c *Conn) ReadJSON(v any) error {
	kind, b, err := c.Read()
	if err != nil {
		return err
	}
	if kind != FrameMessage {
		return fmt.Errorf("frame %q where a message belongs", kind)
	}
	return json.Unmarshal(b, v)
}

func noEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

func checkFormat(what string, format int) error {
	if format < 1 || format > Format {
		return fmt.Errorf("%s has format %d, but this program supports only up to %d: they are from different releases; "+
			"finish the upgrade of this node, or go back to the release that wrote it", what, format, Format)
	}
	return nil
}
