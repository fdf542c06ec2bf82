package statefile

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"filippo.io/age"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

// A file is a stream that age (https://age-encryption.org/v1) has encrypted with a passphrase.
const ageIntro = "age-encryption.org/v1\n"

// The work factors of scrypt, as powers of 2 in KiB of memory. age's default of 18 would need 256 MiB, which
// a small machine may lack when it has to restore.
const (
	workFactor    = 17
	maxWorkFactor = 20
)

// WriteFile writes a backup file with mode 0600. It writes and syncs a temporary file in the same directory
// first, and then renames it. contents must write the same data as Source.Write.
func WriteFile(path string, passphrase []byte, m Manifest, contents func(io.Writer) error) error {
	return writeFile(path, passphrase, workFactor, m, contents)
}

func writeFile(path string, passphrase []byte, work int, m Manifest, contents func(io.Writer) error) error {
	recipient, err := age.NewScryptRecipient(string(passphrase))
	if err != nil {
		return err
	}
	recipient.SetWorkFactor(work)
	err = atomicfile.Options{TempDir: filepath.Dir(path)}.Stream(path, 0o600, func(f io.Writer) error {
		w, err := age.Encrypt(f, recipient)
		if err != nil {
			return err
		}
		if err := writeStream(w, m, contents); err != nil {
			return err
		}
		return w.Close()
	})
	if err != nil {
		return fmt.Errorf("write backup %s: %w", path, err)
	}
	return nil
}

// CheckFile returns an error unless a file begins like a backup. It needs no passphrase.
func CheckFile(path string) error {
	return withFile(path, checkIntro)
}

// ReadFile reads and verifies a complete backup.
func ReadFile(path string, passphrase []byte, codec *api.Codec) (*Backup, error) {
	var b *Backup
	err := decryptFile(path, passphrase, func(stream io.Reader) (err error) {
		b, err = ReadStream(stream, codec)
		return err
	})
	return b, err
}

// ReadManifest returns the manifest of a file, without reading the rest.
func ReadManifest(path string, passphrase []byte) (Manifest, error) {
	var m Manifest
	err := decryptFile(path, passphrase, func(stream io.Reader) (err error) {
		m, _, err = openStream(stream)
		return err
	})
	return m, err
}

func withFile(path string, read func(*bufio.Reader) error) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := read(bufio.NewReader(f)); err != nil {
		return fmt.Errorf("backup %s: %w", path, err)
	}
	return nil
}

// checkIntro checks the first line of a file, without consuming it.
func checkIntro(r *bufio.Reader) error {
	intro, err := r.Peek(len(ageIntro))
	if !strings.HasPrefix(ageIntro, string(intro)) {
		return ErrNotBackup
	}
	return truncated(err)
}

// decryptFile passes the stream in a file to read.
func decryptFile(path string, passphrase []byte, read func(stream io.Reader) error) error {
	return withFile(path, func(r *bufio.Reader) error {
		if err := checkIntro(r); err != nil {
			return err
		}
		identity, err := age.NewScryptIdentity(string(passphrase))
		if err != nil {
			return err
		}
		identity.SetMaxWorkFactor(maxWorkFactor)
		stream, err := age.Decrypt(r, identity)
		if err != nil {
			return explain(err)
		}
		return read(decrypted{stream})
	})
}

// decrypted is a reader of age whose errors are explained.
type decrypted struct{ from io.Reader }

// Read implements io.Reader.
func (d decrypted) Read(p []byte) (int, error) {
	n, err := d.from.Read(p)
	if err == nil || err == io.EOF { // only io.EOF itself is the end
		return n, err
	}
	return n, explain(err)
}

// explain turns an error of age into the reason why the file is rejected.
func explain(err error) error {
	_, unreadable := errors.AsType[*fs.PathError](err)
	switch {
	case unreadable:
		return err
	case errors.Is(err, age.ErrIncorrectIdentity):
		return ErrPassphrase
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return ErrTruncated
	default:
		return fmt.Errorf("%w (age: %w)", ErrDamaged, err)
	}
}
