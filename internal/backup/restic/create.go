package restic

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
)

// Identity names a repository, and the key that a password opens.
type Identity struct{ ID, KeyID string }

// file is a file of a repository. Its name is relative to the repository.
type file struct {
	name    string
	content []byte
}

// Create creates the repository, with keys for r.Password and for the other passwords.
//
// A key holds the master key of the repository that restic has opened, and whoever writes to the location
// chooses which repository that is. So all keys are made in a private directory, and then uploaded. The key
// of r.Password is the last file: a repository that this password opens is complete. Create never
// adds to the remains of another repository: it fails with ErrUnfinished.
func (r Repository) Create(ctx context.Context, others ...string) (Identity, error) {
	identity, files, err := r.draft(ctx, others)
	if err != nil {
		return Identity{}, err
	}
	_, err = r.ID(ctx)
	if err == nil {
		return Identity{}, fmt.Errorf("%s has a repository %s already", r.Location.Address, r.Name)
	}
	if !errors.Is(err, ErrMissing) {
		return Identity{}, err
	}
	if err := r.upload(ctx, files); err != nil {
		return Identity{}, fmt.Errorf("upload the new repository %s: %w", r.Name, err)
	}
	r.KeyID = identity.KeyID
	if err := r.expect(ctx, identity.ID); err != nil {
		return Identity{}, err
	}
	r.KeyID = "" // a user's restic has no hint, and may meet a key that was there before
	for _, password := range others {
		r.Password = password
		if err := r.expect(ctx, identity.ID); err != nil {
			return Identity{}, err
		}
	}
	return identity, nil
}

// expect returns an error unless the password opens the repository with an ID.
func (r Repository) expect(ctx context.Context, want string) error {
	id, err := r.ID(ctx)
	if err == nil && id != want {
		return fmt.Errorf("%w: %s was replaced during its creation", ErrUnfinished, r.Name)
	}
	return err
}

// draft creates the repository in a private directory, and returns its files in the order of their upload.
func (r Repository) draft(ctx context.Context, others []string) (Identity, []file, error) {
	dir, err := os.MkdirTemp("", "wherry-repository-")
	if err != nil {
		return Identity{}, nil, err
	}
	defer os.RemoveAll(dir)
	private := Repository{Location: Location{Address: dir}, Name: r.Name, Password: r.Password, Memory: r.Memory}
	if err := private.query(ctx, nil, "", "init", "--repository-version=2"); err != nil {
		return Identity{}, nil, err
	}
	created := os.DirFS(dir + "/" + r.Name)
	keys, err := fs.ReadDir(created, "keys")
	if err != nil {
		return Identity{}, nil, err
	}
	if len(keys) != 1 {
		return Identity{}, nil, fmt.Errorf("restic has created %d keys instead of one", len(keys))
	}
	private.KeyID = keys[0].Name()
	for _, password := range others {
		if err := private.query(ctx, nil, password+"\n", "key", "add"); err != nil {
			return Identity{}, nil, err
		}
	}
	id, err := private.ID(ctx)
	if err != nil {
		return Identity{}, nil, err
	}
	files, err := readDraft(created, "keys/"+private.KeyID)
	return Identity{ID: id, KeyID: private.KeyID}, files, err
}

// readDraft returns the config of a new repository, and then its keys. The config comes first so that a name
// counts as taken as soon as it has a key.
func readDraft(created fs.FS, lastKey string) ([]file, error) {
	keys, err := fs.Glob(created, "keys/*")
	if err != nil {
		return nil, err
	}
	keys = slices.DeleteFunc(keys, func(name string) bool { return name == lastKey })
	var files []file
	for _, name := range slices.Concat([]string{"config"}, keys, []string{lastKey}) {
		content, err := fs.ReadFile(created, name)
		if err != nil {
			return nil, err
		}
		files = append(files, file{name: name, content: content})
	}
	return files, nil
}
