package statefile

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/seal"
)

// Claim describes the backup of the data of one PersistentVolumeClaim. It is the unencrypted part of the
// file. The encrypted part contains the data, compressed.
type Claim struct {
	Format    int                              `json:"claimFormat"`
	Namespace string                           `json:"namespace"`
	Name      string                           `json:"name"`
	Labels    map[string]string                `json:"labels,omitempty"`
	Spec      corev1.PersistentVolumeClaimSpec `json:"spec"`
	// Node is the node that had the data, and Size the size of the volume in bytes.
	Node    string    `json:"node"`
	Size    int64     `json:"size"`
	Created time.Time `json:"created"`
	// Volume is the name of the PersistentVolume. It tells a claim from an earlier claim with the same name.
	Volume string `json:"volume,omitempty"`
	// Damaged says that the volume's file system was damaged.
	Damaged bool `json:"damaged,omitempty"`
}

// PeekClaim returns the unencrypted part of a claim's backup, without verifying it. For the backup of a cluster, the
// result has no Volume.
func PeekClaim(path string) (c Claim, err error) {
	f, err := os.Open(path)
	if err != nil {
		return c, err
	}
	defer f.Close()
	about, err := seal.ReadAbout(f)
	if err == nil {
		err = json.Unmarshal(about, &c)
	}
	if err != nil {
		return c, fmt.Errorf("backup %s: %w", path, err)
	}
	return c, nil
}

// Supersedes reports whether the backup c may replace the backup old: both are of one volume, and c is damaged only if
// old is.
func (c Claim) Supersedes(old Claim) bool {
	return c.Volume == old.Volume && (!c.Damaged || old.Damaged)
}

// WriteClaim writes the backup of a claim to a file, which appears when it is complete.
func WriteClaim(path string, passphrase []byte, c Claim, data io.Reader) error {
	return writeClaim(path, passphrase, seal.ProperCost(), c, data)
}

func writeClaim(path string, passphrase []byte, cost seal.Cost, c Claim, data io.Reader) error {
	c.Format = Format
	return writeFile(path, passphrase, cost, c, func(w io.Writer) error {
		z, err := zstd.NewWriter(w, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
		if err != nil {
			return err
		}
		_, err = io.Copy(z, data)
		return errors.Join(err, z.Close())
	})
}

// ClaimFile is the backup of a claim, open for reading. Only io.EOF means that the data are complete.
type ClaimFile struct {
	Claim
	data io.Reader
	z    *zstd.Decoder
	// mu is held during Read: an HTTP client may still read a request's body when it has returned the response.
	mu   sync.Mutex
	file *os.File
}

// OpenClaim opens a file that WriteClaim has written.
func OpenClaim(path string, passphrase []byte) (*ClaimFile, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	c, err := openClaim(f, passphrase)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("backup %s: %w", path, err), f.Close())
	}
	return c, nil
}

func openClaim(f *os.File, passphrase []byte) (*ClaimFile, error) {
	r, err := seal.NewReader(f, passphrase)
	if err != nil {
		return nil, err
	}
	c := &ClaimFile{file: f}
	switch err := json.Unmarshal(r.About, &c.Claim); {
	case err != nil:
		return nil, seal.ErrArchiveBroken
	case c.Format == 0:
		return nil, errors.New("it is a backup of the cluster's state: restore it with `wherry cluster restore`")
	case c.Format > Format:
		return nil, seal.ErrNewerArchive
	}
	c.z, err = zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true))
	c.data = complete{c.z, r}
	return c, err
}

// complete reads the archive to its end after the compressed data, which verifies that nothing is missing.
type complete struct{ data, archive io.Reader }

// Read implements io.Reader.
func (c complete) Read(p []byte) (int, error) {
	n, err := c.data.Read(p)
	if errors.Is(err, io.EOF) {
		if _, rest := io.Copy(io.Discard, c.archive); rest != nil {
			err = rest
		}
	}
	return n, archiveError(err)
}

// Read implements io.Reader.
func (c *ClaimFile) Read(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.file == nil {
		return 0, os.ErrClosed
	}
	return c.data.Read(p)
}

// Close closes the file.
func (c *ClaimFile) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	f := c.file
	c.file = nil
	c.z.Close()
	return f.Close()
}
