package stats

import (
	"maps"
	"os"
	"testing"
	"testing/fstest"
)

func TestHugePages(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, fstest.MapFS{
		"hugepages-2048kB/nr_hugepages": {Data: []byte("3\n")}, "hugepages-1048576kB/nr_hugepages": {Data: []byte("0\n")},
	}); err != nil {
		t.Fatal(err)
	}
	if got := hugePages(dir); !maps.Equal(got, map[int64]int64{2 << 20: 6 << 20}) {
		t.Errorf("huge pages %v", got)
	}
}
