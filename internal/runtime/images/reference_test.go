package images

import (
	"errors"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/base/messages"
)

func TestParseReference(t *testing.T) {
	digest := "sha256:" + strings.Repeat("0a", 32)
	for in, want := range map[string]string{
		"busybox":                         "docker.io/library/busybox:latest",
		"busybox:1.36":                    "docker.io/library/busybox:1.36",
		"me/app":                          "docker.io/me/app:latest",
		"docker.io/busybox":               "docker.io/library/busybox:latest",
		"index.docker.io/library/busybox": "docker.io/library/busybox:latest",
		"localhost/app":                   "localhost/app:latest",
		"localhost:5000/app:x":            "localhost:5000/app:x",
		"registry.test/a/b/c@" + digest:   "registry.test/a/b/c@" + digest,
		"app:1@" + digest:                 "docker.io/library/app:1@" + digest,
		"[::1]:5000/app":                  "[::1]:5000/app:latest",
	} {
		got, err := ParseReference(in)
		if err != nil || got.String() != want {
			t.Errorf("ParseReference(%q) = %q, %v; want %q", in, got, err, want)
		}
	}
	for _, in := range []string{"", "UPPER", "a:b:c", "a b", "app@sha256:12", "http://reg.test/app", "app:", "/app",
		strings.Repeat("0a", 32), "app@sha512:" + strings.Repeat("0a", 64), "a..b/c"} {
		if got, err := ParseReference(in); !errors.Is(err, ErrInvalidName) {
			t.Errorf("ParseReference(%q) = %v, %v", in, got, err)
		}
	}
}

// TestInvalidNameIsNamed checks the text by which `wherry status` tells a volume's image from a container's.
func TestInvalidNameIsNamed(t *testing.T) {
	for _, name := range []string{"Web:1", "web@sha512:" + strings.Repeat("0", 128)} {
		if _, err := ParseReference(name); err == nil || !messages.NamesImage(err.Error(), name) {
			t.Errorf("ParseReference(%q): error %v, want an error that names the image", name, err)
		}
	}
}

func TestLongNamesAreRefused(t *testing.T) {
	for _, zeros := range []int{450, 5000} { // with 450, only the name with the digest is too long
		if _, err := ParseReference("registry.test:" + strings.Repeat("0", zeros) + "443/app"); !errors.Is(err, ErrInvalidName) {
			t.Errorf("a port with %d zeros: got %v, want %v", zeros, err, ErrInvalidName)
		}
	}
}
