package drbd

import (
	"encoding/binary"
	"fmt"
	"os"
)

// Places and values in the superblock, with which external metadata begin.
const (
	flagsAt, consistentFlag = 56, 1
	magicAt                 = 60
	// DRBD writes uncleanMagic while it is attached.
	cleanMagic, uncleanMagic = 0x8374026b, 0x8374026c
	headerSize               = magicAt + 4
)

// MetadataSize returns how many bytes the metadata of a disk need: a bit for each 4 KiB, and room for the superblock and the
// activity log. The kernel accepts no less than 1 MiB.
func MetadataSize(disk int64) int64 {
	const block = 4096
	const coveredByBlock = block * 8 * block
	return 1<<20 + (disk+coveredByBlock-1)/coveredByBlock*block
}

// IsConsistent reports whether a file of metadata describes a disk that is not Inconsistent. It needs no module.
func IsConsistent(file string) (bool, error) {
	f, err := os.Open(file)
	if err != nil {
		return false, err
	}
	defer f.Close()
	header := make([]byte, headerSize)
	if _, err := f.ReadAt(header, 0); err != nil {
		return false, fmt.Errorf("read DRBD's metadata in %s: %w", file, err)
	}
	magic := binary.BigEndian.Uint32(header[magicAt:])
	valid := magic == cleanMagic || magic == uncleanMagic
	return valid && binary.BigEndian.Uint32(header[flagsAt:])&consistentFlag != 0, nil
}

// Header returns the beginning of a superblock, as far as IsConsistent reads it. It is for fakes.
func Header(consistent bool) []byte {
	header := make([]byte, headerSize)
	binary.BigEndian.PutUint32(header[magicAt:], cleanMagic)
	if consistent {
		binary.BigEndian.PutUint32(header[flagsAt:], consistentFlag)
	}
	return header
}
