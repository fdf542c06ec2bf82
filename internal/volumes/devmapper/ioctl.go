package devmapper

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// controlPath is the device that takes the requests. Opening it loads the kernel module.
const controlPath = "/dev/mapper/control"

// bufferSize is the size of a request and of its answer, in bytes. maxBufferSize limits a long answer.
const (
	bufferSize    = 4 << 10
	maxBufferSize = 16 << 20
)

// udevCookie goes with each event of a device. Its flags make udev's rules, if there are any, neither read the device nor
// link to its file system, whose UUID another device has too. The lower half is 0, since nothing waits for udev.
const udevCookie = (0x02 | 0x04 | 0x08 | 0x20 | 0x40) << 16 // no subsystem, disk or other rules; no fallback; primary source

// request is a call of device-mapper about the device or the target with a name.
type request struct {
	code  uintptr
	name  string
	flags uint32
	// table is nil unless the request loads a table.
	table *Table
}

// answer is the kernel's answer to a request.
type answer struct {
	unix.DmIoctl
	data []byte
}

// encode returns a buffer that begins with the request.
func (r request) encode(size int) ([]byte, error) {
	header := unix.DmIoctl{
		Version:    [3]uint32{unix.DM_VERSION_MAJOR, 0, 0},
		Data_size:  uint32(size),
		Data_start: unix.SizeofDmIoctl,
		Flags:      r.flags,
	}
	if r.code == unix.DM_DEV_SUSPEND || r.code == unix.DM_DEV_REMOVE {
		header.Event_nr = udevCookie
	}
	if len(r.name) >= len(header.Name) {
		return nil, fmt.Errorf("the name %q is too long", r.name)
	}
	copy(header.Name[:], r.name)
	b := make([]byte, size)
	if r.table != nil {
		header.Target_count = 1
		if err := r.table.encode(b[unix.SizeofDmIoctl:]); err != nil {
			return nil, err
		}
	}
	_, err := binary.Encode(b, binary.NativeEndian, header)
	return b, err
}

func (t Table) encode(b []byte) error {
	spec := unix.DmTargetSpec{Length: uint64(t.Size / SectorSize)}
	tooLong := len(t.Target) >= len(spec.Target_type) || len(t.Parameters) >= len(b)-unix.SizeofDmTargetSpec
	if tooLong || t.Size <= 0 || t.Size%SectorSize != 0 {
		return fmt.Errorf("invalid table %+v", t)
	}
	copy(spec.Target_type[:], t.Target)
	copy(b[unix.SizeofDmTargetSpec:], t.Parameters)
	_, err := binary.Encode(b, binary.NativeEndian, spec)
	return err
}

func decodeTable(b []byte) (Table, error) {
	var spec unix.DmTargetSpec
	n, err := binary.Decode(b, binary.NativeEndian, &spec)
	if err != nil {
		return Table{}, err
	}
	return Table{
		Size:       int64(spec.Length) * SectorSize,
		Target:     unix.ByteSliceToString(spec.Target_type[:]),
		Parameters: unix.ByteSliceToString(b[n:]),
	}, nil
}

// decodeNames decodes a list of devices. Each entry has a device number, the distance to the next entry, and a name.
func decodeNames(b []byte) []string {
	const nextAt, nameAt = 8, 12
	var names []string
	for len(b) > nameAt && binary.NativeEndian.Uint64(b) != 0 {
		name, _, _ := bytes.Cut(b[nameAt:], []byte{0})
		names = append(names, string(name))
		next := int(binary.NativeEndian.Uint32(b[nextAt:]))
		if next <= 0 || next > len(b) {
			break
		}
		b = b[next:]
	}
	return names
}

// send sends a request to the kernel.
func (r request) send() (answer, error) {
	control, err := os.OpenFile(controlPath, os.O_RDWR, 0)
	if err != nil {
		return answer{}, err
	}
	defer control.Close()
	for size := bufferSize; size <= maxBufferSize; size *= 4 {
		b, err := r.encode(size)
		if err != nil {
			return answer{}, err
		}
		if err := ioctl(control, r.code, b); err != nil {
			return answer{}, err
		}
		var a answer
		if _, err := binary.Decode(b, binary.NativeEndian, &a.DmIoctl); err != nil {
			return answer{}, err
		}
		if a.Flags&unix.DM_BUFFER_FULL_FLAG == 0 {
			a.data = b[min(a.Data_start, a.Data_size):a.Data_size]
			return a, nil
		}
	}
	return answer{}, fmt.Errorf("the answer has more than %d bytes", maxBufferSize)
}

// ioctl blocks signals during the call. A signal would interrupt the suspension in which the kernel replaces a table, and the
// new table would be lost.
func ioctl(control *os.File, code uintptr, b []byte) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var all, former unix.Sigset_t
	for i := range all.Val {
		all.Val[i] = ^all.Val[i]
	}
	if err := unix.PthreadSigmask(unix.SIG_SETMASK, &all, &former); err != nil {
		return err
	}
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, control.Fd(), code, uintptr(unsafe.Pointer(&b[0])))
	if err := unix.PthreadSigmask(unix.SIG_SETMASK, &former, nil); err != nil {
		return err
	}
	if errno != 0 {
		return errno
	}
	return nil
}
