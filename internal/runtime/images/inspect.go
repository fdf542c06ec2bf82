package images

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/sys/unix"
)

// maxAccountFile is how much of /etc/passwd and /etc/group counts, here and when a container starts.
const maxAccountFile = 1 << 20

// Details is an image with the parts of its config and its files that the index does not hold.
type Details struct {
	Image
	OS, Architecture, Variant string
	Labels                    map[string]string
	Shell                     []string
	Healthcheck               *Healthcheck // nil if the image has none
	Users, Groups             []Account    // in the order of /etc/passwd and /etc/group
}

// Healthcheck is a Dockerfile's HEALTHCHECK. Zero values stand for Docker's defaults.
type Healthcheck struct {
	Test                                          []string
	Interval, Timeout, StartPeriod, StartInterval time.Duration
	Retries                                       int32
}

// Account is a user or a group of an image.
type Account struct {
	Name string
	ID   uint32
	GID  uint32 // a user's primary group
}

// Inspect describes the local image that ref refers to.
func (s *Store) Inspect(ref string) (Details, error) {
	r, release, err := s.catalog.holdImage(ref)
	if err != nil {
		return Details{}, err
	}
	defer release()
	d, err := s.disk.details(r)
	if err != nil {
		return Details{}, fmt.Errorf("inspect image %s: %w", ref, err)
	}
	return d, nil
}

func (d *disk) details(r *record) (Details, error) {
	raw, err := d.readDocument(r.ID)
	if err != nil {
		return Details{}, err
	}
	// These fields are not in configFile, so that a malformed health check keeps no pod from running.
	var file struct {
		platform
		Config struct {
			Labels      map[string]string
			Shell       []string
			Healthcheck *Healthcheck
		} `json:"config"`
	}
	if err := json.Unmarshal(raw, &file); err != nil {
		return Details{}, fmt.Errorf("parse config: %w", err)
	}
	img := d.image(r)
	passwd, err := img.readFile("/etc/passwd", maxAccountFile)
	if err != nil {
		return Details{}, err
	}
	group, err := img.readFile("/etc/group", maxAccountFile)
	if err != nil {
		return Details{}, err
	}
	return Details{
		Image:        img,
		OS:           file.OS,
		Architecture: file.Architecture,
		Variant:      file.Variant,
		Labels:       file.Config.Labels,
		Shell:        file.Config.Shell,
		Healthcheck:  file.Config.Healthcheck,
		Users:        accounts(passwd, 2),
		Groups:       accounts(group, 1),
	}, nil
}

// readFile returns the first bytes of a regular file of the image. A missing file reads as empty. Any other kind of file
// is refused before it is opened, because opening a device node acts on the host's device. Layers never change, so the
// file cannot be replaced in between.
func (i Image) readFile(name string, limit int64) (string, error) {
	resolved, err := i.Path(name)
	if err != nil {
		return "", err
	}
	var file string
	at := i.Layers
	for _, el := range elements(resolved) {
		if file, at, err = step(at, el); err != nil {
			return "", err
		}
	}
	if file == "" && len(at) == 0 {
		return "", nil
	}
	if info, err := os.Lstat(file); err != nil || !info.Mode().IsRegular() {
		return "", fmt.Errorf("the image's %s is not a regular file", name)
	}
	f, err := os.OpenFile(file, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return "", err
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, limit))
	return string(text), err
}

// accounts parses the lines NAME:PASSWORD:ID of a group file, or with two IDs those of a passwd file. It skips malformed
// lines, so that none of them stands for root.
func accounts(text string, ids int) []Account {
	var out []Account
	for line := range strings.Lines(text) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 5)
		if len(fields) < 2+ids || fields[0] == "" || fields[0][0] == '#' || !utf8.ValidString(fields[0]) {
			continue
		}
		id, err := strconv.ParseUint(fields[2], 10, 32)
		var gid uint64
		if err == nil && ids == 2 {
			gid, err = strconv.ParseUint(fields[3], 10, 32)
		}
		if err == nil {
			out = append(out, Account{Name: fields[0], ID: uint32(id), GID: uint32(gid)})
		}
	}
	return out
}
