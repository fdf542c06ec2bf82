package filetree

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestDeepTreeNeedsFewDescriptors(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	tree, outside := t.TempDir(), t.TempDir()
	precious, deep := filepath.Join(outside, "precious"), tree+strings.Repeat("/a", 500)
	check(os.WriteFile(precious, nil, 0o600))
	check(os.MkdirAll(deep, 0o700))
	for i := range 1500 { // more than one batch
		check(os.Symlink(outside, fmt.Sprint(deep, "/", i)))
	}
	var limit unix.Rlimit
	check(unix.Getrlimit(unix.RLIMIT_NOFILE, &limit))
	check(unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 2 * maxDepth, Max: limit.Max}))
	defer func() { check(unix.Setrlimit(unix.RLIMIT_NOFILE, &limit)) }()

	check(Remove(tree))
	check(Remove(deep)) // it is missing
	if _, err := os.Lstat(tree); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the tree is left: %v", err)
	}
	if _, err := os.Stat(precious); err != nil {
		t.Errorf("a file behind a link: %v", err)
	}
}
