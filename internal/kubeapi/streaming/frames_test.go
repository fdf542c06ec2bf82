package streaming

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/moby/spdystream/spdy"
)

// TestFramesAreCut sends large data frames. The library must read the same bytes in small frames,
// of which only the last ends the stream.
func TestFramesAreCut(t *testing.T) {
	var sent bytes.Buffer
	w, err := spdy.NewFramer(&sent, &sent)
	if err != nil {
		t.Fatal(err)
	}
	data := []byte(strings.Repeat("0123456789", maxData/4))
	for _, frame := range []spdy.Frame{
		&spdy.PingFrame{Id: 1}, &spdy.DataFrame{StreamId: 3, Data: data},
		&spdy.DataFrame{StreamId: 3, Data: []byte("end"), Flags: spdy.DataFlagFin},
		&spdy.DataFrame{StreamId: 5, Data: data, Flags: spdy.DataFlagFin}, &spdy.DataFrame{StreamId: 7, Flags: spdy.DataFlagFin},
		&spdy.PingFrame{Id: 3},
	} {
		if err := w.WriteFrame(frame); err != nil {
			t.Fatal(err)
		}
	}
	r, err := spdy.NewFramer(io.Discard, &framed{from: &sent})
	if err != nil {
		t.Fatal(err)
	}
	got, ended, pings := map[spdy.StreamId][]byte{}, map[spdy.StreamId]bool{}, 0
	for {
		frame, err := r.ReadFrame()
		if err == io.EOF {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		d, ok := frame.(*spdy.DataFrame)
		if !ok {
			pings++
			continue
		}
		if len(d.Data) > maxData || ended[d.StreamId] {
			t.Errorf("%d bytes of stream %d, which has ended: %t", len(d.Data), d.StreamId, ended[d.StreamId])
		}
		got[d.StreamId] = append(got[d.StreamId], d.Data...)
		ended[d.StreamId] = d.Flags&spdy.DataFlagFin != 0
	}
	if pings != 2 || string(got[3]) != string(data)+"end" || string(got[5]) != string(data) || !ended[3] || !ended[5] || !ended[7] {
		t.Errorf("%d pings, streams of %d, %d and %d bytes, ended %v", pings, len(got[3]), len(got[5]), len(got[7]), ended)
	}
	long := framed{from: strings.NewReader("\x80\x03\x00\x01\x00\xff\xff\xff")}
	if _, err := long.Read(make([]byte, 8)); err == nil || !strings.Contains(err.Error(), "control frame") {
		t.Errorf("headers without a bound: %v", err)
	}
}
