package podworker

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
)

const (
	// maxEnvFile limits the size of a file with variables.
	maxEnvFile = 1 << 20
	// maxEnvRead limits the bytes that are read for one container. Each variable reads its file, and a spec
	// can have thousands.
	maxEnvRead = 64 << 20
)

// fileVariable returns a value from a file in an emptyDir; ok is false if an optional file or key is missing.
func (s envSources) fileVariable(
	r *corev1.FileKeySelector, e *environment,
) (value string, ok bool, err error) {
	dir, known := s.volumePaths[r.VolumeName]
	if !known {
		return "", false, fmt.Errorf("fileKeyRef: volume %q not found", r.VolumeName)
	}
	text, err := readInside(dir, r.Path)
	e.read += len(text)
	if e.read > maxEnvRead {
		err = fmt.Errorf("the container's variables would read more than %d bytes in total; use smaller files", maxEnvRead)
	}
	if err == nil {
		value, ok, err = envValue(text, r.Key)
	}
	if err == nil && !ok {
		err = unless(r.Optional, errors.New("the file has no such key"))
	} else if errors.Is(err, fs.ErrNotExist) {
		err = unless(r.Optional, err)
	}
	if err != nil {
		return "", false, fmt.Errorf("fileKeyRef: key %q of %s in volume %q: %w",
			r.Key, r.Path, r.VolumeName, err)
	}
	return strings.Clone(value), ok, nil // a substring would keep the whole file in memory
}

// readInside reads a file that a container has written in dir. Links cannot lead out of dir. Only a regular
// file is opened: a pipe would block, and a device file would give access to any device of the node.
func readInside(dir, name string) (string, error) {
	root, err := os.Open(dir)
	if err != nil {
		return "", err
	}
	defer root.Close()
	fd, err := unix.Openat2(int(root.Fd()), name, &unix.OpenHow{
		Flags:   unix.O_PATH | unix.O_CLOEXEC,
		Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS | unix.RESOLVE_NO_XDEV,
	})
	if err != nil {
		return "", err
	}
	defer unix.Close(fd)
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return "", err
	}
	if st.Mode&unix.S_IFMT != unix.S_IFREG || st.Size > maxEnvFile {
		return "", fmt.Errorf("must be a regular file of at most %d bytes", maxEnvFile)
	}
	// A lease must not block either.
	f, err := os.OpenFile(fmt.Sprintf("/proc/self/fd/%d", fd), os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return "", err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, maxEnvFile))
	return string(b), err
}

// envValue returns the first value of key in a text of assignments such as KEY='value'. Errors quote
// nothing, since values may be secret.
func envValue(text, key string) (value string, ok bool, _ error) {
	for rest := text; ; {
		rest = strings.TrimLeft(rest, " \t\r\n")
		if rest == "" {
			return "", false, nil
		}
		start := len(text) - len(rest)
		line, next, _ := strings.Cut(rest, "\n")
		if line[0] == '#' {
			rest = next
			continue
		}
		name, after, valid := strings.Cut(line, "=")
		switch {
		case !valid || name == "" || name != strings.TrimRight(name, " \t"):
			valid = false
		case strings.HasPrefix(after, "'"): // the value may span lines
			value, rest, valid = strings.Cut(rest[len(name)+2:], "'")
			after, next, _ = strings.Cut(rest, "\n")
			after = strings.TrimSpace(after)
			onlyCommentFollows := after == "" || after[0] == '#'
			valid = valid && onlyCommentFollows
		default: // as in a shell, a blank after = assigns nothing
			value = ""
			valid = after != strings.TrimLeft(after, " \t")
		}
		if !valid {
			return "", false, fmt.Errorf("line %d must have the form KEY='value'",
				strings.Count(text[:start], "\n")+1)
		}
		if name == key {
			return value, true, nil
		}
		rest = next
	}
}
