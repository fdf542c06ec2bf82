package diagnostics

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"time"
)

// LastLines returns the last complete lines of a text that fit into limit bytes.
func LastLines(text []byte, limit int) []byte {
	if len(text) <= limit {
		return text
	}
	_, lines, _ := bytes.Cut(text[len(text)-limit-1:], []byte("\n"))
	return lines
}

// tail is a writer that retains enough for LastLines.
type tail struct {
	limit int
	text  []byte
}

// Write implements io.Writer.
func (t *tail) Write(b []byte) (int, error) {
	t.text = append(t.text, b...)
	if len(t.text) > 2*t.limit {
		t.text = append(t.text[:0], t.text[len(t.text)-t.limit-1:]...)
	}
	return len(b), nil
}

// output runs a program, and returns the last lines that it has printed, also after a failure.
func output(ctx context.Context, limit int, program string, args ...string) ([]byte, error) {
	out := &tail{limit: limit}
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = []string{"LANG=C.UTF-8", "PATH=" + os.Getenv("PATH")}
	cmd.Stdout = out
	cmd.Stderr = out
	cmd.WaitDelay = 5 * time.Second // it also limits the reading of the last output, which a busy machine delays
	err := cmd.Run()
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("%s did not finish: %w", filepath.Base(program), ctx.Err())
	} else if err != nil {
		err = fmt.Errorf("run %s: %w", filepath.Base(program), err)
	}
	return LastLines(out.text, limit), err
}

// fileTail returns the last lines of a file.
func fileTail(path string, limit int) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	size := min(info.Size(), int64(limit)+1)
	text, err := io.ReadAll(io.NewSectionReader(f, info.Size()-size, size))
	return LastLines(text, limit), err
}
