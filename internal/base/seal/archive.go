package seal

import (
	"bufio"
	"bytes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"golang.org/x/crypto/argon2"
)

// An archive consists of a header and chunks of up to 64 KiB, each encrypted with AES-256-GCM. The
// header contains the magic word, a format byte, the parameters for deriving the key from the
// passphrase (argon2id: salt, passes, memory, threads), unencrypted information about the archive,
// a checksum of all that, and a tag that verifies the passphrase. The nonce of a chunk contains its
// number and whether it is the last one, so that chunks cannot be removed or truncated unnoticed.
const (
	archiveMagic  = "wherrybackup"
	archiveFormat = 1
	saltBytes     = 16
	chunkBytes    = 64 << 10
	maxAbout      = 64 << 10
	archiveInfo   = "wherry backup 1"

	kdfThreads = 1
	// The maximum cost that a reader accepts from a header.
	maxPasses = 100
	maxMemory = 1 << 20
)

// The reasons why an archive is rejected.
var (
	ErrNotArchive    = errors.New("it is not a Wherry backup")
	ErrNewerArchive  = errors.New("its format is newer than this version supports; use the version that wrote it, or a newer one")
	ErrPassphrase    = errors.New("wrong passphrase")
	ErrArchiveCut    = errors.New("it is truncated: its end is missing; use another copy")
	ErrArchiveBroken = errors.New("it is damaged: it was changed after it was written, or the end is missing; use another copy")
)

// Cost is the cost of trying one passphrase: the number of passes over Memory KiB. The writer
// chooses it, and readers take it from the header.
type Cost struct{ Passes, Memory uint32 }

// ProperCost returns the cost for archives that are kept.
func ProperCost() Cost { return Cost{Passes: 3, Memory: 32 << 10} }

func (c Cost) good() bool {
	return c.Passes > 0 && c.Passes <= maxPasses && c.Memory > 0 && c.Memory <= maxMemory
}

type kdf struct {
	salt    []byte
	cost    Cost
	threads uint8
}

func (k kdf) append(b []byte) []byte {
	b = append(b, k.salt...)
	b = binary.BigEndian.AppendUint32(b, k.cost.Passes)
	b = binary.BigEndian.AppendUint32(b, k.cost.Memory)
	return append(b, k.threads)
}

// ciphers derives the cipher that verifies the passphrase and the cipher that encrypts the chunks.
func (k kdf) ciphers(passphrase, head []byte) (check, chunks cipher.AEAD, err error) {
	secret := argon2.IDKey(passphrase, k.salt, k.cost.Passes, k.cost.Memory, k.threads, keyBytes)
	sum := sha256.Sum256(head)
	raw, err := hkdf.Expand(sha256.New, secret, archiveInfo+string(sum[:]), 2*keyBytes)
	if err != nil {
		return nil, nil, err
	}
	if check, err = newAEAD(raw[:keyBytes]); err == nil {
		chunks, err = newAEAD(raw[keyBytes:])
	}
	return check, chunks, err
}

// chunkNonce returns the nonce of chunk n, which depends on whether the chunk is the last one.
func chunkNonce(n uint64, last bool) []byte {
	b := make([]byte, nonceBytes)
	binary.BigEndian.PutUint64(b[3:], n)
	if last {
		b[nonceBytes-1] = 1
	}
	return b
}

// Writer writes an archive. The archive is complete only after Close has returned nil.
type Writer struct {
	to     io.Writer
	chunks cipher.AEAD
	buf    []byte
	out    []byte
	n      uint64
	err    error
}

// NewWriter starts an archive. The information in about is not encrypted, but protected against
// modification.
func NewWriter(to io.Writer, passphrase, about []byte, cost Cost) (*Writer, error) {
	if !cost.good() {
		return nil, fmt.Errorf("archive: a cost of %d passes over %d KiB exceeds what readers accept", cost.Passes, cost.Memory)
	}
	if len(passphrase) == 0 {
		return nil, errors.New("the passphrase is empty")
	}
	if len(about) > maxAbout {
		return nil, fmt.Errorf("archive: description of %d bytes is too long", len(about))
	}
	k := kdf{salt: make([]byte, saltBytes), cost: cost, threads: kdfThreads}
	if _, err := rand.Read(k.salt); err != nil {
		return nil, fmt.Errorf("archive: %w", err)
	}
	head := k.append(append([]byte(archiveMagic), archiveFormat))
	head = binary.BigEndian.AppendUint32(head, uint32(len(about)))
	head = append(head, about...)
	head = binary.BigEndian.AppendUint32(head, checksum(head))
	check, chunks, err := k.ciphers(passphrase, head)
	if err != nil {
		return nil, fmt.Errorf("archive: %w", err)
	}
	if _, err := to.Write(check.Seal(head, make([]byte, nonceBytes), nil, nil)); err != nil {
		return nil, err
	}
	return &Writer{to: to, chunks: chunks, buf: make([]byte, 0, chunkBytes)}, nil
}

func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

// Write implements io.Writer.
func (w *Writer) Write(b []byte) (int, error) {
	for done := 0; ; {
		n := copy(w.buf[len(w.buf):chunkBytes], b[done:])
		w.buf = w.buf[:len(w.buf)+n]
		if done += n; done == len(b) {
			return done, w.err
		}
		if w.flush(false); w.err != nil { // the buffer is full, and there is more data
			return done, w.err
		}
	}
}

func (w *Writer) flush(last bool) {
	if w.err != nil {
		return
	}
	w.out = w.chunks.Seal(w.out[:0], chunkNonce(w.n, last), w.buf, nil)
	w.n++
	w.buf = w.buf[:0]
	_, w.err = w.to.Write(w.out)
}

// Close writes the last chunk. It does not close the underlying writer.
func (w *Writer) Close() error {
	w.flush(true)
	if err := w.err; err != nil {
		return err
	}
	w.err = errors.New("the archive is closed")
	return nil
}

// Reader reads an archive.
type Reader struct {
	// About is the unencrypted information about the archive.
	About []byte

	from   *bufio.Reader
	chunks cipher.AEAD
	rest   []byte
	n      uint64
	err    error
}

// ReadAbout returns the unencrypted information about an archive. It is not authenticated, because
// that requires the passphrase.
func ReadAbout(from io.Reader) ([]byte, error) {
	_, about, _, err := readHead(from)
	return about, err
}

func readHead(from io.Reader) (head, about []byte, k kdf, err error) {
	fixed := len(archiveMagic) + 1
	head = make([]byte, fixed)
	n, err := io.ReadFull(from, head)
	switch {
	case !bytes.HasPrefix([]byte(archiveMagic), head[:min(n, len(archiveMagic))]):
		return nil, nil, k, ErrNotArchive
	case err != nil:
		return nil, nil, k, cut(err)
	case head[fixed-1] > archiveFormat:
		return nil, nil, k, ErrNewerArchive
	case head[fixed-1] != archiveFormat:
		return nil, nil, k, ErrArchiveBroken
	}
	next := func(n int) []byte {
		at := len(head)
		head = append(head, make([]byte, n)...)
		if err == nil {
			_, err = io.ReadFull(from, head[at:])
		}
		return head[at:]
	}
	p := next(saltBytes + 4 + 4 + 1 + 4)
	size := binary.BigEndian.Uint32(p[saltBytes+9:])
	k = kdf{p[:saltBytes], Cost{binary.BigEndian.Uint32(p[saltBytes:]), binary.BigEndian.Uint32(p[saltBytes+4:])}, p[saltBytes+8]}
	if err == nil && size > maxAbout {
		return nil, nil, k, ErrArchiveBroken
	}
	about = next(int(size))
	before := len(head)
	sum := next(4)
	switch {
	case err != nil:
		return nil, nil, k, cut(err)
	case binary.BigEndian.Uint32(sum) != checksum(head[:before]),
		!k.cost.good() || k.threads == 0:
		return nil, nil, k, ErrArchiveBroken
	}
	return head, about, k, nil
}

func cut(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return ErrArchiveCut
	}
	return err
}

// NewReader starts to read an archive. Only when Read returns io.EOF is it certain that the archive
// is complete.
func NewReader(from io.Reader, passphrase []byte) (*Reader, error) {
	in := bufio.NewReaderSize(from, chunkBytes+tagBytes+1)
	head, about, k, err := readHead(in)
	if err != nil {
		return nil, err
	}
	check, chunks, err := k.ciphers(passphrase, head)
	if err != nil {
		return nil, err
	}
	tag := make([]byte, tagBytes)
	if _, err := io.ReadFull(in, tag); err != nil {
		return nil, cut(err)
	}
	if _, err := check.Open(nil, make([]byte, nonceBytes), tag, nil); err != nil {
		return nil, ErrPassphrase
	}
	return &Reader{About: about, from: in, chunks: chunks}, nil
}

// Read implements io.Reader.
func (r *Reader) Read(b []byte) (int, error) {
	for len(r.rest) == 0 {
		if r.err != nil {
			return 0, r.err
		}
		r.next()
	}
	n := copy(b, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// next reads a chunk. The chunk at the end of the file must be marked as the last one.
func (r *Reader) next() {
	sealed := make([]byte, chunkBytes+tagBytes)
	n, err := io.ReadFull(r.from, sealed)
	if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) {
		r.err = cut(err)
		return
	}
	last := err != nil
	if !last {
		_, err := r.from.Peek(1)
		last = errors.Is(err, io.EOF)
	}
	plain, err := r.chunks.Open(nil, chunkNonce(r.n, last), sealed[:n], nil)
	if err == nil {
		r.rest = plain
		r.n++
		if last {
			r.err = io.EOF
		}
		return
	}
	r.err = ErrArchiveBroken
	if last { // a valid chunk at the end of the file that is not marked as the last one
		if _, err := r.chunks.Open(nil, chunkNonce(r.n, false), sealed[:n], nil); err == nil {
			r.err = ErrArchiveCut
		}
	}
}
