package volumes

import (
	"runtime"
	"strconv"
	"testing"
)

func TestEqualFilesShareMemory(t *testing.T) {
	var f Files
	for i := range 256 {
		f.Add(strconv.Itoa(i), make([]byte, 1<<20), 0o644)
	}
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	if m.HeapAlloc > 128<<20 {
		t.Errorf("256 equal files of 1 MiB take %d MiB", m.HeapAlloc>>20)
	}
	runtime.KeepAlive(&f)
}
