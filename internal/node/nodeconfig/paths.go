package nodeconfig

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/node"
	"github.com/wherry-project/wherry/internal/node/disk"
)

// ReplicaSessions is the directory of the sessions of replicated volumes, in the run directory.
const ReplicaSessions = "replicas"

// File returns the path of the configuration file.
func (c *Config) File() string { return c.path }

// IdentityDir returns the directory that holds the node's key and certificate.
func (c *Config) IdentityDir() string { return filepath.Join(c.DataDir, "pki") }

// JoiningDir returns the directory that holds the key of a join that has not finished.
func (c *Config) JoiningDir() string { return filepath.Join(c.DataDir, "joining") }

// MembershipFile returns the file that holds what the node knows of its cluster.
func (c *Config) MembershipFile() string { return filepath.Join(c.DataDir, "cluster.json") }

// RuntimeDir returns the directory that holds the runtime's state.
func (c *Config) RuntimeDir() string { return filepath.Join(c.DataDir, "runtime") }

// PodsDir returns the directory that holds the files of the pods' workers.
func (c *Config) PodsDir() string { return filepath.Join(c.DataDir, "pods") }

// EmptyDirs returns the directory that holds the pods' emptyDir volumes.
func (c *Config) EmptyDirs() string { return filepath.Join(c.DataDir, "volumes") }

func (c *Config) imageDir() string { return filepath.Join(c.DataDir, "images") }

// ReplicasDir returns the directory that holds the sessions of replicated volumes.
func (c *Config) ReplicasDir() string { return filepath.Join(c.RunDir, ReplicaSessions) }

// PodFiles returns the names in the data directory that belong to pods. Names that neither PodFiles, IdentityFiles nor ImageFiles
// returns, above all the volumes of claims, are never removed with them.
func PodFiles() []string {
	return []string{"pods", "volumes", "runtime", node.InstancesDir, "devices.json", node.ClaimsFile, disk.ReserveDir}
}

// IdentityFiles returns the names in the data directory that tie the node to its cluster. The membership is last, so that an
// interrupted `noded leave` is noticed.
func IdentityFiles() []string {
	return []string{"checkpoint", "checkpoint.journal", "tokens", "tokens.journal", "joining", "pki", daemon.AddressFile, "cluster.json"}
}

// ImageFiles returns the names in the data directory that hold images.
func ImageFiles() []string { return []string{"images"} }

// checkVolumeDir returns an error if the volumes would be in a directory from which noded removes what it does not know.
func (c *Config) checkVolumeDir() error {
	swept := []string{c.RunDir, c.LogDir, c.KubeletDir}
	for _, name := range slices.Concat(PodFiles(), IdentityFiles(), ImageFiles()) {
		swept = append(swept, beneath.Join(c.DataDir, name))
	}
	volumes := filepath.Join(resolved(c.VolumeDir), "volumes")
	for _, dir := range swept {
		if rel, err := filepath.Rel(resolved(dir), volumes); err == nil && filepath.IsLocal(rel) {
			return fmt.Errorf("volume-dir %q: noded uses %s for other files, and would remove the volumes: choose a directory of its own",
				c.VolumeDir, dir)
		}
	}
	return nil
}

// resolved returns a path without symbolic links, as far as it exists.
func resolved(path string) string {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		return target
	}
	path = filepath.Clean(path)
	if parent := filepath.Dir(path); parent != path {
		return beneath.Join(resolved(parent), filepath.Base(path))
	}
	return path
}
