package server

import (
	"bytes"
	"io"
	"testing"

	"golang.org/x/net/http2"
)

func TestOnlyTheSizeOfFramesIsRewritten(t *testing.T) {
	write := func(to io.Writer, frameSize uint32) {
		framer := http2.NewFramer(to, nil)
		for range 2 {
			framer.WriteSettings(
				http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: 5},
				http2.Setting{ID: http2.SettingMaxFrameSize, Val: frameSize},
				http2.Setting{ID: 0x105, Val: 1 << 20})
			framer.WriteRSTStream(1, 5)
			framer.WriteData(1, false, []byte{0, 5, 0, 16, 0, 0})
		}
	}
	var want bytes.Buffer
	write(&want, 16<<10)
	for _, size := range []int{1, 7, 1 << 20} {
		socket := &replay{size: size}
		write(socket, 1<<24-1)
		if got, err := io.ReadAll(WithSmallFrames(socket)); err != nil || !bytes.Equal(got, want.Bytes()) {
			t.Errorf("in reads of %d bytes: got %x, %v; want %x", size, got, err, want.Bytes())
		}
	}
}
