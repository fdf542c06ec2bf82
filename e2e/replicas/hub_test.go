package replicas

import (
	"bufio"
	"encoding/binary"
	"io"
	"net"
	"sync"
)

// hub is the guests' Ethernet: it sends each frame to all other guests.
type hub struct {
	mu    sync.Mutex
	ports map[*guest]net.Conn
	cut   bool
}

// setCut makes the hub drop all frames, or forward them.
func (h *hub) setCut(cut bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.cut = cut
}

// serve forwards the frames of a guest until its QEMU ends. QEMU writes the length before each frame.
func (h *hub) serve(g *guest, conn net.Conn) {
	defer conn.Close()
	h.mu.Lock()
	h.ports[g] = conn
	h.mu.Unlock()
	in := bufio.NewReaderSize(conn, 1<<17)
	for {
		length, err := in.Peek(4)
		if err != nil {
			return
		}
		frame := make([]byte, 4+binary.BigEndian.Uint32(length))
		if _, err := io.ReadFull(in, frame); err != nil {
			return
		}
		for _, port := range h.others(g) {
			_, _ = port.Write(frame) // the other guest may be off
		}
	}
}

func (h *hub) others(sender *guest) []net.Conn {
	h.mu.Lock()
	defer h.mu.Unlock()
	var ports []net.Conn
	for g, port := range h.ports {
		if g != sender && !h.cut {
			ports = append(ports, port)
		}
	}
	return ports
}
