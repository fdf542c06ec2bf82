package deploy

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"unicode"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
)

// The Secret with the project's own files, and its key. As an object, it is in every backup, and returns with the data. Because of
// the dot, no Compose file can mount it.
const (
	filesSecret = "wherry-compose.files"
	filesKey    = "files.json"
)

// The limits of savedFiles. In base64 and with their names, they fit into a Secret.
const (
	maxSavedBytes = 512 << 10
	maxSavedFiles = 128
	maxSavedName  = 256
)

// savedFiles has files by their slash-separated paths below the project's directory.
type savedFiles map[string]savedFile

type savedFile struct {
	Data []byte `json:"data"`
	// Executable is the only part of the mode that reaches a container.
	Executable bool `json:"executable,omitempty"`
}

// collectFiles reads the files from which a project was loaded, and returns a warning for each file that it leaves out.
func collectFiles(file *project.Project) (_ savedFiles, warnings []string) {
	files := savedFiles{}
	for _, source := range unique(file.Loaded) {
		if err := files.add(file, source); err != nil {
			warnings = append(warnings, oneLine(fmt.Sprintf("the file %s is in no backup, so keep a copy: %v", source, err)))
		}
	}
	return files, warnings
}

func (s savedFiles) add(file *project.Project, source string) error {
	name, _ := project.Below(source, file.WorkingDir)
	target, inside := project.Below(project.FollowLinks(source), file.ResolvedDir)
	switch {
	case !inside || !project.Within(source, file.WorkingDir): // it may have the passwords of other projects too
		return errors.New("it is outside the project's directory")
	case !isSavedName(name):
		return errors.New("its name is too long, or cannot be printed")
	}
	root, err := os.OpenRoot(file.ResolvedDir)
	if err != nil {
		return err
	}
	defer root.Close()
	room := maxSavedBytes
	for _, other := range s {
		room -= len(other.Data)
	}
	saved, err := readStart(root, target, room+1)
	if err != nil {
		return err
	}
	if len(saved.Data) > room || len(s) == maxSavedFiles {
		return fmt.Errorf("the project's files may have %d KiB in all, in %d files", maxSavedBytes>>10, maxSavedFiles)
	}
	s[name] = saved
	return nil
}

func isSavedName(name string) bool {
	_, err := filepath.Localize(name)
	unprintable := strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) })
	return err == nil && name != "." && len(name) <= maxSavedName && !unprintable
}

// readStart returns a regular file with its first bytes.
func readStart(root *os.Root, name string, limit int) (savedFile, error) {
	f, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0) // it may be a pipe
	if err != nil {
		return savedFile{}, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return savedFile{}, err
	}
	if !info.Mode().IsRegular() {
		return savedFile{}, errors.New("it is no regular file")
	}
	data, err := io.ReadAll(io.LimitReader(f, int64(limit)))
	return savedFile{Data: data, Executable: info.Mode()&0o100 != 0}, err
}

func (s savedFiles) secret(in scope) *corev1.Secret {
	text, _ := json.Marshal(s) // bytes always marshal
	return &corev1.Secret{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: secretKind},
		ObjectMeta: metav1.ObjectMeta{
			Name:        filesSecret,
			Namespace:   in.namespace,
			Labels:      map[string]string{projects.ProjectLabel: in.label()},
			Annotations: map[string]string{podspec.RestoreWithData: "true"},
		},
		Data: map[string][]byte{filesKey: text},
	}
}

// decodeFiles does not trust the Secret, which every editor of the namespace can write.
func decodeFiles(secret *corev1.Secret) (savedFiles, error) {
	var files savedFiles
	if err := json.Unmarshal(secret.Data[filesKey], &files); err != nil {
		return nil, err
	}
	if len(files) > maxSavedFiles {
		return nil, fmt.Errorf("it has more than %d files", maxSavedFiles)
	}
	for name := range files {
		if !isSavedName(name) {
			return nil, fmt.Errorf("it has the file name %.100q", name)
		}
	}
	return files, nil
}

// FilesOptions has the arguments of RestoreFiles.
type FilesOptions struct {
	// Directory is the project's directory on this machine.
	Directory string
	// OnlyMissing leaves out the files that exist with other contents.
	OnlyMissing bool
	DryRun      bool
}

// RestoreFiles writes the cluster's copies of the project's files into a new subdirectory, as far as they differ from the present
// files. It reports whether any file does. A forged Compose file could take the node over, so only the user puts the files in place.
func (p *Project) RestoreFiles(ctx context.Context, o FilesOptions) (bool, error) {
	secret, err := optional(p.Kube.CoreV1().Secrets(p.Namespace).Get(ctx, filesSecret, metav1.GetOptions{}))
	if secret == nil || err != nil {
		return false, err
	}
	files, err := decodeFiles(secret)
	if err != nil {
		return false, fmt.Errorf("the Secret %s/%s is damaged: %w", p.Namespace, filesSecret, err)
	}
	root, err := os.OpenRoot(o.Directory)
	if err != nil {
		return false, err
	}
	defer root.Close()
	names := filter.Slice(slices.Sorted(maps.Keys(files)), func(name string) bool {
		present, err := readStart(root, name, len(files[name].Data)+1)
		if o.OnlyMissing {
			return errors.Is(err, fs.ErrNotExist)
		}
		return err != nil || !bytes.Equal(present.Data, files[name].Data)
	})
	if len(names) == 0 {
		return false, nil
	}
	if o.DryRun {
		p.out.printf("These files of the project would return: %s", strings.Join(names, ", "))
		return true, nil
	}
	dir := "restored-" + strings.ToLower(rand.Text()[:6])
	if err := files.write(root, dir, names); err != nil {
		return false, err
	}
	p.out.printf("These files of the project have returned to %s: %s\n"+
		"Read them, and move them into the project's directory before the next `up`.",
		filepath.Join(o.Directory, dir), strings.Join(names, ", "))
	return true, nil
}

// write creates a directory with some of the files.
func (s savedFiles) write(root *os.Root, dir string, names []string) error {
	if err := root.Mkdir(dir, 0o700); err != nil {
		return err
	}
	for _, name := range names {
		if err := createPrivate(root, path.Join(dir, name), s[name]); err != nil {
			return errors.Join(err, root.RemoveAll(dir))
		}
	}
	return nil
}

func createPrivate(root *os.Root, name string, file savedFile) error {
	mode := fs.FileMode(0o600)
	if file.Executable {
		mode = 0o700
	}
	if err := root.MkdirAll(path.Dir(name), 0o700); err != nil {
		return err
	}
	f, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = f.Write(file.Data)
	return errors.Join(err, f.Close())
}
