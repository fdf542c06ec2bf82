package storage

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"testing"
	"testing/fstest"
	"time"

	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func TestMeasureVolume(t *testing.T) {
	testkit.NeedsRoot(t)
	const size = 2 << 20
	disk, err := local.Open(local.Options{Dir: t.TempDir(), TrashFor: time.Hour, TrashSize: 1})
	if err != nil {
		t.Fatal(err)
	}
	v := importing(t)
	s := New(Config{Node: "n1", Volumes: &surroundings{}, Local: disk})
	s.see(v)
	for _, name := range []string{v.Name, "", "../../etc/passwd"} {
		if data, arrived, err := s.Data.MeasureVolume(name); data != 0 || arrived != 0 || err != nil {
			t.Errorf("the missing volume %q has %d bytes, and %d have arrived: %v", name, data, arrived, err)
		}
	}
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	if err := errors.Join(w.AddFS(fstest.MapFS{"file": {Data: bytes.Repeat([]byte{1}, size)}}), w.Close()); err != nil {
		t.Fatal(err)
	}
	upload := io.MultiReader(&archive, atEnd(func() {
		if _, arrived, err := s.Data.MeasureVolume(v.Name); arrived == 0 || err != nil {
			t.Errorf("at the end of the upload, %d bytes have arrived: %v", arrived, err)
		}
	}))
	if err := s.Data.ImportVolume(t.Context(), v.Name, "uid", claims.TransferOf(v).ID, upload); err != nil {
		t.Fatal(err)
	}
	if data, arrived, err := s.Data.MeasureVolume(v.Name); data < size || arrived != 0 || err != nil {
		t.Errorf("the volume has %d bytes, and %d have arrived: %v; want at least %d, and none", data, arrived, err, size)
	}
}
