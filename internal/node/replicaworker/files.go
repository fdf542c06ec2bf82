package replicaworker

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/network/replicalink"
	"github.com/wherry-project/wherry/internal/node/replication"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// The files in a volume's directory below Config.RunDir.
const (
	sessionFile = "session"
	lockFile    = "lock"
)

// session describes a volume's device. It lasts until the machine reboots.
type session struct {
	// Volume is the name of the PersistentVolume.
	Volume string
	replication.Session
	// Link is the zero value while the device needs no link.
	Link replicalink.Volume
}

func (s session) admits() bool { return s.Access == replication.Open }

func sessionDir(runDir, handle string) string { return beneath.Join(runDir, handle) }

// loadSessions returns the sessions by handle. A damaged session counts as a step-down that has begun.
func loadSessions(runDir string) (map[string]session, error) {
	entries, err := os.ReadDir(runDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	sessions := map[string]session{}
	for _, e := range entries {
		var found session
		text, err := os.ReadFile(filepath.Join(sessionDir(runDir, e.Name()), sessionFile))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		if json.Unmarshal(text, &found) != nil {
			found = session{Volume: e.Name(), Session: replication.Session{Access: replication.Barred}}
		}
		sessions[e.Name()] = found
	}
	return sessions, nil
}

func (s session) store(dir string) error {
	text, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return atomicfile.Options{NoSync: true}.Write(filepath.Join(dir, sessionFile), text, 0o600)
}

// errLocked means that the lock of a volume is taken.
var errLocked = errors.New("a DRBD command of an earlier noded is still running")

// lockSession returns the file for drbd.Kernel.Lock.
func lockSession(dir string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	f, err := os.OpenFile(filepath.Join(dir, lockFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		err = errLocked
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// storedRecord is the latest record that the node has received.
//
// Its file has two slots, which are overwritten in turn. So a write needs no free space, and a volume can continue without its peer
// on a full disk. A slot has a checksum, followed by JSON and spaces. A power failure can damage only the slot that is being
// written, on which the worker has not acted yet.
type storedRecord struct {
	// ID is claims.Replication.ID, or empty if the node has stored no record.
	ID     string          `json:"id"`
	Record replicas.Record `json:"record"`
	// Writes counts the writes of the file.
	Writes int64 `json:"writes"`
}

const slotSize = 4096

// loadRecord returns the zero value if the file does not exist.
func loadRecord(path string) (storedRecord, error) {
	var latest storedRecord
	slots, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return latest, nil
	} else if err != nil {
		return latest, err
	}
	for ; len(slots) >= slotSize; slots = slots[slotSize:] {
		var found storedRecord
		text := slots[crc32.Size:slotSize]
		intact := binary.BigEndian.Uint32(slots) == crc32.ChecksumIEEE(text)
		if intact && json.Unmarshal(text, &found) == nil && found.Writes > latest.Writes {
			latest = found
		}
	}
	if latest.Writes == 0 {
		return latest, fmt.Errorf("the file %s is damaged: check the disk, and remove the file", path)
	}
	return latest, nil
}

// replace durably stores a later record, and returns the file's new content.
func (s storedRecord) replace(path, id string, record replicas.Record) (storedRecord, error) {
	next := storedRecord{ID: id, Record: record, Writes: s.Writes + 1}
	text, err := json.Marshal(next)
	if err != nil {
		return s, err
	}
	padding := slotSize - crc32.Size - len(text)
	if padding < 0 {
		return s, fmt.Errorf("the record has %d bytes, which is too long", len(text))
	}
	text = append(text, bytes.Repeat([]byte{' '}, padding)...)
	slot := append(binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(text)), text...)
	err = writeSlot(path, slot, next.Writes%2)
	if errors.Is(err, fs.ErrNotExist) {
		err = createSlots(path, slot)
	}
	if err != nil {
		return s, fmt.Errorf("store the record: %w", err)
	}
	return next, nil
}

func writeSlot(path string, slot []byte, index int64) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(slot, index*slotSize)
	return errors.Join(err, f.Sync(), f.Close())
}

func createSlots(path string, slot []byte) error {
	dir := filepath.Dir(path)
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if err := atomicfile.Sync(filepath.Dir(dir)); err != nil {
		return err
	}
	return atomicfile.Write(path, bytes.Repeat(slot, 2), 0o600)
}
