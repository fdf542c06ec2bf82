package testbed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"time"
)

// loadAttempts limits the attempts of an import. An import writes to the store, so an election can make it fail.
const loadAttempts = 3

// Load imports image archives (OCI layout or docker-archive, with all their tags) on every node.
func (t *Testbed) Load(ctx context.Context, files ...string) error {
	for _, file := range files {
		t.progress("load " + file + " onto every node")
		err := t.loadOne(ctx, file)
		for i := 1; i < loadAttempts && errors.As(err, new(*ExitError)); i++ {
			err = t.loadOne(ctx, file)
		}
		if err != nil {
			return fmt.Errorf("load %s: %w", file, err)
		}
	}
	return nil
}

// loadOne passes the archive as standard input, because the client host may not have the file at
// the same path.
func (t *Testbed) loadOne(ctx context.Context, file string) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	if info, err := f.Stat(); err != nil || info.IsDir() {
		return errors.Join(errors.New("an image must be an archive file, not a directory (`tar -cf IMAGE.tar -C DIRECTORY .` creates one)"),
			err)
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	var errs bytes.Buffer
	err = t.Run(ctx, Client, Command{Argv: []string{"wherry", "image", "import", "-"}, Stdin: f, Stderr: &errs})
	if exit := (*ExitError)(nil); errors.As(err, &exit) {
		exit.Stderr = errs.String()
	}
	return err
}
