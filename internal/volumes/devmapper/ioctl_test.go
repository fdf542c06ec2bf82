package devmapper

import (
	"encoding/binary"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// The tests of package local use the kernel's device-mapper.

func TestEncodeTable(t *testing.T) {
	want := Table{Size: 1 << 40, Target: "snapshot-origin", Parameters: "/dev/loop7"}
	b, err := request{code: unix.DM_TABLE_LOAD, name: "volume", table: &want}.encode(bufferSize)
	if err != nil {
		t.Fatal(err)
	}
	// The offsets are from linux/dm-ioctl.h.
	const targetsAt, nameAt, dataAt = 20, 48, 312
	targets := binary.NativeEndian.Uint32(b[targetsAt:])
	sectors := binary.NativeEndian.Uint64(b[dataAt+8:])
	if name := unix.ByteSliceToString(b[nameAt:]); targets != 1 || sectors != 1<<31 || name != "volume" {
		t.Errorf("got %d targets, %d sectors and the name %q", targets, sectors, name)
	}
	if got, err := decodeTable(b[dataAt:]); got != want || err != nil {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func TestEncodeRefusesWhatWouldBeCut(t *testing.T) {
	for _, tt := range []struct {
		name    string
		request request
	}{
		{"a long name", request{name: strings.Repeat("x", unix.DM_NAME_LEN)}},
		{"a part of a sector", request{table: &Table{Size: SectorSize + 1}}},
		{"no size", request{table: &Table{}}},
		{"a long target", request{table: &Table{Size: SectorSize, Target: strings.Repeat("x", unix.DM_MAX_TYPE_NAME)}}},
		{"long parameters", request{table: &Table{Size: SectorSize, Parameters: strings.Repeat("x", bufferSize)}}},
	} {
		if _, err := tt.request.encode(bufferSize); err == nil {
			t.Errorf("%s: got no error", tt.name)
		}
	}
}

func TestDecodeNames(t *testing.T) {
	entry := func(device uint64, next uint32, name string) []byte {
		b := binary.NativeEndian.AppendUint32(binary.NativeEndian.AppendUint64(nil, device), next)
		return append(append(b, name...), make([]byte, 12-len(name))...)
	}
	for _, tt := range []struct {
		name string
		data []byte
		want []string
	}{
		{"no data", nil, nil},
		{"no device", entry(0, 0, ""), nil},
		{"two devices", slices.Concat(entry(1, 24, "root"), entry(2, 0, "swap"), entry(3, 0, "garbage")), []string{"root", "swap"}},
		{"a next entry beyond the end", entry(1, 48, "root"), []string{"root"}},
	} {
		if got := decodeNames(tt.data); !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %q, want %q", tt.name, got, tt.want)
		}
	}
}
