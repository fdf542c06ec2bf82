package streaming

import (
	"strings"
	"testing"
)

func TestTerminalSizesAreShort(t *testing.T) {
	valid := strings.Repeat(`{"Width":80,"Height":24}`+"\n", 1000)
	r := strings.NewReader(valid + `"` + strings.Repeat("a", 1<<20))
	readSizes(r, newSizes())
	if read := int(r.Size()) - r.Len(); read < len(valid) || read > len(valid)+2*maxResize {
		t.Errorf("read %d bytes, want the %d bytes of valid sizes and at most %d more", read, len(valid), 2*maxResize)
	}
}
