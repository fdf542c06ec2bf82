package server

import "net"

// From RFC 9113.
const (
	frameSettings       = 4
	settingSize         = 6 // an identifier of two bytes, and a value of four
	settingMaxFrameSize = 5
	minMaxFrameSize     = 16 << 10
)

// WithSmallFrames wraps the plain text of an HTTP/2 connection to a backend, so that the backend seems to accept only the smallest
// frames. net/http gives each upload a buffer of the backend's largest frame, up to 512 KiB, and has no setting for it.
func WithSmallFrames(backend net.Conn) net.Conn { return &smallFrames{Conn: backend} }

type smallFrames struct {
	net.Conn
	received frames
	setting  uint16 // the identifier that was read last
}

// Read implements net.Conn.
func (c *smallFrames) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.received.scan(p[:n], func(frameHeader) {}, c.rewrite)
	return n, err
}

// rewrite replaces the value of SETTINGS_MAX_FRAME_SIZE in a part of a payload.
func (c *smallFrames) rewrite(of frameHeader, offset int, part []byte) {
	if of.kind != frameSettings {
		return
	}
	for i, b := range part {
		switch at := (offset + i) % settingSize; {
		case at < 2:
			c.setting = c.setting<<8 | uint16(b)
		case c.setting == settingMaxFrameSize:
			part[i] = byte(uint32(minMaxFrameSize) >> (8 * (settingSize - 1 - at)))
		}
	}
}

// NetConn returns the next layer.
func (c *smallFrames) NetConn() net.Conn { return c.Conn }
