package statefile

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/wherry-project/wherry/internal/api"
)

// WriteStream writes a backup without encryption, for a repository that encrypts it: a line with the manifest, and the contents.
// The stream is compressed as a whole, so that no two backups share data that could be damaged.
func (s Source) WriteStream(w io.Writer) error {
	m, err := s.Manifest()
	if err != nil {
		return err
	}
	z := gzip.NewWriter(w)
	if err := cmp.Or(json.NewEncoder(z).Encode(m), s.Write(z)); err != nil {
		return err
	}
	return z.Close()
}

// ReadStream reads and verifies a stream of WriteStream.
func ReadStream(from io.Reader, codec *api.Codec) (*Backup, error) {
	z, err := gzip.NewReader(from)
	if err != nil {
		return nil, short(err)
	}
	r := bufio.NewReader(z)
	about, err := r.ReadSlice('\n')
	if err != nil {
		return nil, short(err)
	}
	return readContents(about, r, codec)
}

// ParseTime parses the time up to which backups count. A date or a minute stands for its end, and "" for no limit.
func ParseTime(text string, now time.Time) (time.Time, error) {
	if t, err := time.Parse(time.RFC3339, text); err == nil || text == "" {
		return t, nil
	}
	if ago, err := time.ParseDuration(text); err == nil && ago > 0 {
		return now.Add(-ago), nil
	}
	for _, end := range []string{"", ":59", " 23:59:59"} {
		if t, err := time.ParseInLocation(time.DateTime, strings.Replace(text, "T", " ", 1)+end, now.Location()); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("--at %q: must be a local time such as 2030-01-02 or \"2030-01-02 15:04\", or an age such as 36h", text)
}

// Login returns the text of a login file, or "" without a file.
func Login(file string) (string, error) {
	if file == "" {
		return "", nil
	}
	text, err := os.ReadFile(file)
	if err == nil && (len(text) > 1<<20 || !utf8.Valid(text)) {
		err = fmt.Errorf("%s is not a short text file", file)
	}
	if err != nil {
		return "", fmt.Errorf("--login-file: %w", err)
	}
	return string(text), nil
}
