package walk

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/client"
	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/e2e/walk/rows"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/testbed"
)

// The directories of a node's volumes.
const (
	volumeDir   = "/var/lib/wherry/noded/persistent"
	liveDir     = "volumes"
	trashDir    = "trash"
	snapshotDir = "snapshots"
)

// dataCopy is what a copy of a claim held when the walk read it. The walk never infers that from the time of a copy.
type dataCopy struct {
	// name is that of a volume, of a snapshot's directory, of a backup, or of an archive.
	name string
	// place is a directory of a node's volumes, or inRepository.
	place            string
	node             string
	namespace, claim string
	rows             rows.Rows
}

const inRepository = "repository"

func (c dataCopy) String() string {
	if c.place == inRepository {
		return "backup " + c.name
	}
	return fmt.Sprintf("%s/%s on %s", c.place, c.name, c.node)
}

// catalog has all copies that the walk has read, also those that no longer exist. It reads them without Wherry.
type catalog struct {
	cluster *cluster

	mu     sync.Mutex
	copies []dataCopy
	// read has the result for each state of an image, and for each backup.
	read map[string]dataCopy
	// snapshotSeen has the last time at which each snapshot existed, by its directory.
	snapshotSeen map[string]time.Time
}

// run reads new snapshots and new data in the trash until ctx ends. A rollback or an undelete may remove them before a check.
func (c *catalog) run(ctx context.Context) {
	for wake.Sleep(ctx, pollInterval) {
		c.scan(ctx)
	}
}

func (c *catalog) scan(ctx context.Context) {
	for _, node := range c.cluster.nodeNames() {
		root, err := c.cluster.root(ctx, node)
		if err != nil {
			continue // a fault has stopped the node
		}
		_, _ = c.readFormer(node, root) // an undo may be moving a directory
		for _, place := range []string{trashDir, snapshotDir} {
			entries, _ := os.ReadDir(path.Join(root, volumeDir, place)) // it may not exist yet
			for _, e := range entries {
				_, _ = c.readImage(ctx, node, root, place, e.Name()) // the node may be removing the copy
				if place == snapshotDir {
					c.mu.Lock()
					c.snapshotSeen[e.Name()] = time.Now()
					c.mu.Unlock()
				}
			}
		}
	}
}

// supersededSuffix matches what a node adds to the claim's name if the claim lives on without the data.
var supersededSuffix = regexp.MustCompile(`-(replaced|moved)$`)

// readImage reads a copy on a node, whose file system is at root.
func (c *catalog) readImage(ctx context.Context, node, root, place, name string) (dataCopy, error) {
	dir := path.Join(root, volumeDir, place, name)
	info, err := os.Stat(path.Join(dir, "image"))
	if err != nil {
		return dataCopy{}, err
	}
	return c.remember(fmt.Sprint(node, place, name, info.ModTime().UnixNano()), func() (dataCopy, error) {
		ref, err := readClaimRef(path.Join(dir, "about.json"))
		if err != nil {
			return dataCopy{}, err
		}
		claim := supersededSuffix.ReplaceAllString(ref.Name, "")
		found := dataCopy{name: name, place: place, node: node, namespace: ref.Namespace, claim: claim}
		found.rows, err = readExt4(ctx, path.Join(dir, "image"))
		return found, err
	})
}

// readClaimRef reads the description of a volume or a snapshot.
func readClaimRef(file string) (*corev1.ObjectReference, error) {
	var about struct {
		Spec  corev1.PersistentVolumeSpec
		About corev1.PersistentVolume
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, &about); err != nil {
		return nil, err
	}
	for _, ref := range []*corev1.ObjectReference{about.Spec.ClaimRef, about.About.Spec.ClaimRef} {
		if ref != nil {
			return ref, nil
		}
	}
	return nil, fmt.Errorf("%s names no claim", file)
}

func readExt4(ctx context.Context, image string) (rows.Rows, error) {
	var complaints strings.Builder
	cmd := exec.CommandContext(ctx, "debugfs", "-R", "cat /"+rows.File, image)
	cmd.Stderr = &complaints
	out, err := cmd.Output()
	// debugfs prints its version, and exits with 0 also after an error.
	_, complaint, _ := strings.Cut(complaints.String(), "\n")
	if err == nil && complaint != "" && !strings.Contains(complaint, "File not found by ext2_lookup") {
		err = errors.New(complaint)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", image, err)
	}
	return rows.ParseFile(string(out))
}

// remember reads a copy unless the catalog has it already.
func (c *catalog) remember(key string, read func() (dataCopy, error)) (dataCopy, error) {
	c.mu.Lock()
	found, known := c.read[key]
	c.mu.Unlock()
	if known {
		return found, nil
	}
	found, err := read()
	if err != nil {
		return found, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.read[key] = found
	c.copies = append(c.copies, found)
	return found, nil
}

// recoverable returns the data of a namespace that the nodes offer for an undelete.
func (c *catalog) recoverable(ctx context.Context, namespace string) (all []dataCopy, err error) {
	for _, node := range c.cluster.nodeNames() {
		root, err := c.cluster.root(ctx, node)
		if err != nil {
			return nil, err
		}
		list, err := c.cluster.deletedVolumes(ctx, namespace, node)
		if err != nil {
			return nil, err
		}
		for _, d := range list {
			if d.GetNamespace() != namespace || d.GetReleased() {
				continue
			}
			place := trashDir
			if d.GetExpireTime() == nil {
				place = liveDir
			}
			found, err := c.readImage(ctx, node, root, place, d.GetVolume())
			if err != nil {
				return nil, err
			}
			all = append(all, found)
		}
	}
	return all, nil
}

// deletedVolumes calls Volumes.ListDeletedVolumes. Each call has its own connection, because faults break connections silently.
func (c *cluster) deletedVolumes(ctx context.Context, namespace, node string) (all []*wherryv1.DeletedVolume, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second) // the member may have lost its power
	defer cancel()
	addresses, err := client.Addresses([]string{c.config.Host})
	if err != nil {
		return nil, err
	}
	tlsConfig, err := rest.TLSConfigFor(c.config)
	if err != nil {
		return nil, err
	}
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		return c.bed.Dial(ctx, testbed.Client, "tcp", address)
	}
	conn, err := grpc.NewClient("passthrough:///"+addresses[0],
		grpc.WithTransportCredentials(credentials.NewTLS(tlsConfig)), grpc.WithContextDialer(dial))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	stream, err := wherryv1.NewVolumesClient(conn).ListDeletedVolumes(ctx,
		&wherryv1.ListDeletedVolumesRequest{Namespace: namespace, Node: node})
	for err == nil {
		var r *wherryv1.ListDeletedVolumesResponse
		switch r, err = stream.Recv(); {
		case errors.Is(err, io.EOF):
			return all, nil
		case r.GetUnlisted() != nil:
			err = errors.New(r.GetUnlisted().GetError())
		case err == nil:
			all = append(all, r.GetVolume())
		}
	}
	return nil, fmt.Errorf("list the deleted volumes of node %s: %w", node, err)
}

// onNodes returns the copies of a claim that the walk has seen on nodes, the newest first.
func (c *catalog) onNodes(namespace, claim string) (all []dataCopy) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, found := range slices.Backward(c.copies) {
		if found.namespace == namespace && found.claim == claim && found.place != inRepository {
			all = append(all, found)
		}
	}
	return all
}

// backups returns restic's files for the backups of a claim, the newest first. The name of a file begins with the backup's ID.
func (c *catalog) backups(namespace, claim string) []string {
	if claim == hostDirectory {
		claim = directoryNode + strings.ReplaceAll(claim, "/", "-")
	}
	files, _ := filepath.Glob(filepath.Join(c.cluster.repository(), namespace+"_"+claim+"_*", "snapshots", "*")) // a valid pattern
	written := func(file string) time.Time {
		info, err := os.Stat(file)
		if err != nil {
			return time.Time{}
		}
		return info.ModTime()
	}
	slices.SortFunc(files, func(a, b string) int { return written(b).Compare(written(a)) })
	return files
}

func backupID(file string) string { return filepath.Base(file)[:8] }

func (c *catalog) readBackup(ctx context.Context, file string) (dataCopy, error) {
	return c.remember(file, func() (dataCopy, error) {
		found := dataCopy{name: backupID(file), place: inRepository}
		out, err := exec.CommandContext(ctx, "restic", "--no-lock", "--no-cache", "--repo", filepath.Dir(filepath.Dir(file)),
			"--password-file", filepath.Join(c.cluster.dir, passphraseFile), "dump", found.name, "/data/"+rows.File).Output()
		if err != nil {
			return found, fmt.Errorf("read backup %s: %w", found.name, err)
		}
		found.rows, err = rows.ParseFile(string(out))
		return found, err
	})
}

func readArchive(file string) (dataCopy, error) {
	found := dataCopy{name: filepath.Base(file), place: "archives", node: "the client"}
	f, err := os.Open(file)
	if err != nil {
		return found, err
	}
	defer f.Close()
	for archive := tar.NewReader(f); ; {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return found, nil
		} else if err != nil {
			return found, err
		}
		if path.Clean(header.Name) != rows.File {
			continue
		}
		text, err := io.ReadAll(archive)
		if err != nil {
			return found, err
		}
		found.rows, err = rows.ParseFile(string(text))
		return found, err
	}
}

// snapshotsSince returns the directories of the snapshots that have existed after a time.
func (c *catalog) snapshotsSince(start time.Time) (names []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, seen := range c.snapshotSeen {
		if seen.After(start) {
			names = append(names, name)
		}
	}
	return names
}

// anyCopy matches the names of all copies.
const anyCopy = "any copy"

// find returns a copy of a claim that has a name and satisfies a condition. A volume that was deleted several times has one name
// for all these copies. The error says what the copies with the name hold instead.
func (c *catalog) find(ctx context.Context, namespace, claim, name string, fits func(rows.Rows) bool) (dataCopy, error) {
	var others []error
	matches := func(found dataCopy, err error) bool {
		if err == nil && !fits(found.rows) {
			err = fmt.Errorf("%v holds %v", found, found.rows)
		}
		others = append(others, err)
		return err == nil
	}
	if strings.HasSuffix(name, ".tar") {
		if found, err := readArchive(filepath.Join(c.cluster.dir, name)); matches(found, err) {
			return found, nil
		}
	}
	for _, found := range c.onNodes(namespace, claim) {
		if (name == found.name || name == anyCopy) && matches(found, nil) {
			return found, nil
		}
	}
	for _, file := range c.backups(namespace, claim) {
		if name != backupID(file) && name != anyCopy {
			continue
		}
		if found, err := c.readBackup(ctx, file); matches(found, err) {
			return found, nil
		}
	}
	if len(others) == 0 {
		return dataCopy{}, fmt.Errorf("the walk has not seen a copy %s of this claim", name)
	}
	return dataCopy{}, errors.Join(others...)
}
