package raftdisk

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
)

// directoryFormat is the format of a data directory.
const directoryFormat = 1

// directory is the content of the format file.
type directory struct {
	Format int `json:"format"`
	// Log is LogWherry or LogBolt, or empty for a new directory.
	Log    string `json:"log"`
	Member string `json:"member"`
	// Cluster is empty if the cluster's ID was not configured.
	Cluster string `json:"cluster,omitempty"`
}

// The files of a data directory besides the snapshots.
const (
	formatFile = "format.json"
	boltFile   = "log.db"
	logDir     = "log"
	stableFile = "stable"
)

// readFormat reads the format file and checks that the directory belongs to this member and
// cluster. A new directory has no format file.
func readFormat(fs raftlog.FS, dir, member, cluster string) (directory, error) {
	path := filepath.Join(dir, formatFile)
	b, err := readFile(fs, path)
	if errors.Is(err, os.ErrNotExist) {
		names, err := fs.ReadDir(dir)
		if err != nil {
			return directory{}, fmt.Errorf("raft data: %w", err)
		}
		if slices.Contains(names, boltFile) {
			return directory{}, fmt.Errorf("raft data: %s has a log but no %s; %w", dir, formatFile, ErrDamaged)
		}
		return directory{Format: directoryFormat, Member: member, Cluster: cluster}, nil
	}
	if err != nil {
		return directory{}, fmt.Errorf("raft data: %w", err)
	}
	var d directory
	if err := json.Unmarshal(b, &d); err != nil || d.Format < 1 {
		//nolint:errorlint // err may be nil
		return d, fmt.Errorf("raft data: %s cannot be read (%v); %w", path, err, ErrDamaged)
	}
	switch {
	case d.Format > directoryFormat:
		return d, fmt.Errorf("raft data: %s has format %d, but this version supports only %d: start the newer version that wrote it",
			dir, d.Format, directoryFormat)
	case d.Member != member:
		return d, fmt.Errorf("raft data: %s belongs to member %s, this is %s: use the directory of this member", dir, d.Member, member)
	case d.Cluster != "" && cluster != "" && d.Cluster != cluster:
		return d, fmt.Errorf("raft data: %s belongs to cluster %s, but this member to cluster %s: use the directory of this cluster",
			dir, d.Cluster, cluster)
	case d.Log == "":
		return d, fmt.Errorf("raft data: %s names the unknown log %q; %w", path, d.Log, ErrDamaged)
	case d.Log != LogWherry && d.Log != LogBolt:
		return d, fmt.Errorf("raft data: %s names the unknown log %q: start the newer version that wrote it", path, d.Log)
	}
	return d, nil
}

// checkLog returns an error if the directory has another kind of log than the wanted kind. The error is not ErrDamaged,
// on which a member gives up its data and starts empty: these data are intact.
func (d directory) checkLog(dir, wanted string) error {
	if d.Log == "" || wanted == LogAsFound || d.Log == wanted {
		return nil
	}
	return fmt.Errorf("raft data: %s has a %s log, but the setting log is %s; nothing was changed: set `log: %s` in controld.yaml "+
		"and start controld again", dir, d.Log, wanted, d.Log)
}

func readFile(fs raftlog.FS, path string) (b []byte, err error) {
	f, err := fs.Open(path, 0)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	b = make([]byte, size)
	if n, err := f.ReadAt(b, 0); int64(n) < size && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return b, nil
}

// writeFormat replaces the format file atomically.
func writeFormat(fs raftlog.FS, dir string, d directory) error {
	b, err := json.Marshal(d)
	if err != nil {
		return err
	}
	path := filepath.Join(dir, formatFile)
	f, err := fs.Open(path+".tmp", os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return fmt.Errorf("raft data: %w", err)
	}
	_, err = f.WriteAt(append(b, '\n'), 0)
	if err == nil {
		err = f.Sync()
	}
	err = errors.Join(err, f.Close())
	if err == nil {
		err = fs.Rename(path+".tmp", path)
	}
	if err == nil {
		err = fs.SyncDir(dir)
	}
	if err != nil {
		return fmt.Errorf("raft data: %w", err)
	}
	return nil
}
