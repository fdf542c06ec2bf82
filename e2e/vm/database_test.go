package vm

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	nodeimages "github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/testkit/postgres"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

const seededImage = "example.test/seeded:1"

// seedScript fills the directory $2 with the server of the archive $1, its libraries, and a small database in /seed.
// On an emulated machine, initdb would take minutes.
const seedScript = `
all=$2.all
mkdir -p "$all/seed" "$all/dev" "$2"
tar -C "$all" -xf "$1"
cd "$all"
cp /bin/busybox sh; mkdir -p bin; mv sh bin/; : >dev/null; chmod 666 dev/null
echo 'postgres:x:1000:1000::/:/bin/sh' >etc/passwd
chown 1000:1000 seed
bin=$(echo usr/lib/postgresql/*/bin)
as() { LC_ALL=C TZ=GMT chroot --userspec=1000:1000 . "$@"; }
as "/$bin/initdb" -D /seed --no-sync --auth=trust --wal-segsize=1 --data-checksums -U postgres
echo 'host all all all trust' >seed/pg_hba.conf
printf '%s\n' "listen_addresses = '*'" "unix_socket_directories = ''" 'dynamic_shared_memory_type = sysv' 'shared_buffers = 2MB' \
	'max_connections = 16' 'min_wal_size = 2MB' 'max_wal_size = 4MB' 'recovery_init_sync_method = syncfs' 'autovacuum = off' \
	'jit = off' 'log_checkpoints = off' >seed/postgresql.conf
printf '%s\n' 'CREATE TABLE commits (id bigint PRIMARY KEY, padding text)' 'ALTER DATABASE template0 IS_TEMPLATE false' \
	'DROP DATABASE template0' 'DROP DATABASE postgres' | as "/$bin/postgres" --single -D /seed -F template1
libraries=$(as /lib64/ld-linux-x86-64.so.2 --list "/$bin/postgres" | sed -n 's|.*=> /\([^ ]*\).*|\1|p')
cp --parents -rL seed "$bin/postgres" usr/share/postgresql/*/timezonesets $libraries "$2"
mkdir -p "$2/lib64" "$2/usr/share/zoneinfo" "$2/$bin/../lib"
cp $(find . -type f -name 'ld-linux-x86-64.so.2') "$2/lib64/"
rm -r "$all"`

// storeSeededImage creates a node's image store with seededImage. Three emulated machines would need a quarter of an hour to import
// the image.
func storeSeededImage(ctx context.Context, dir, scratch string) error {
	image, err := buildSeededImage(ctx, scratch)
	if err != nil {
		return err
	}
	host, name, _ := strings.Cut(seededImage, "/")
	registry := testimage.NewRegistry()
	if err := registry.Push(name, image); err != nil {
		return err
	}
	server := httptest.NewServer(registry)
	defer server.Close()
	mirrors := map[string]nodeimages.Registry{host: {Mirrors: []string{server.URL}}}
	store, err := nodeimages.Open(nodeimages.Config{Dir: dir, Registries: mirrors})
	if err != nil {
		return err
	}
	_, err = store.Pull(ctx, seededImage)
	return errors.Join(err, store.Close())
}

func buildSeededImage(ctx context.Context, scratch string) (*testimage.Image, error) {
	root := filepath.Join(scratch, "root")
	if err := command(ctx, "sh", "-ec", seedScript, "sh", os.Getenv("WHERRY_PROGRAMS"), root); err != nil {
		return nil, fmt.Errorf("seed a database with $WHERRY_PROGRAMS, which `make suite` sets: %w", err)
	}
	var layer testimage.Layer
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		file := testimage.File{Name: name, Dir: entry.IsDir(), Mode: 0o755}
		if !file.Dir {
			file.Body, err = os.ReadFile(filepath.Join(root, name))
		}
		layer = append(layer, file)
		return err
	})
	if err != nil {
		return nil, err
	}
	spec, err := testimage.BusyboxSpec()
	if err != nil {
		return nil, err
	}
	spec.Layers = append(spec.Layers, layer)
	spec.Plain = true
	return testimage.Build(spec)
}

// databasePod returns the fields of a pod's spec that run PostgreSQL on the volume "data", at a port of the pod's node.
func databasePod(port int) string {
	return fmt.Sprintf(`
      automountServiceAccountToken: false
      hostUsers: false
      securityContext: {runAsUser: 1000, runAsGroup: 1000}
      containers:
      - name: main
        image: %s
        command: [sh, -ec]
        args:
        - |
          if ! test -e /data/db; then
            rm -rf /data/new; busybox cp -r /seed /data/new; chmod 700 /data/new; sync -f /data; mv /data/new /data/db; sync /data
          fi
          exec /usr/lib/postgresql/*/bin/postgres -D /data/db
        ports: [{containerPort: 5432, hostPort: %d}]
        volumeMounts: [{name: data, mountPath: /data}]
      terminationGracePeriodSeconds: 2`, seededImage, port)
}

// commit is a row whose insertion a machine has acknowledged.
type commit struct {
	id           int64
	on           *machine
	began, ended time.Time
}

// database is a client outside the cluster that records each acknowledged commit. It tries all machines all the time. So if two
// machines acknowledged writes, the database would later lack some commits.
type database struct {
	readers map[*machine]*postgres.Client
	paused  atomic.Bool
	lastID  atomic.Int64

	mu      sync.Mutex
	commits []commit
	errors  map[string]error // the last of each machine
}

// newDatabase starts a client, which ends with the running test.
func (c *leanCluster) newDatabase(port int) *database {
	d := &database{readers: map[*machine]*postgres.Client{}, errors: map[string]error{}}
	d.lastID.Store(time.Now().UnixMilli()) // above the rows of earlier runs on a kept cluster
	ctx := c.t.Context()
	var writers sync.WaitGroup
	for _, m := range c.all {
		dial := func() (net.Conn, error) {
			conn, err := c.lan.dial(ctx, "tcp", net.JoinHostPort(m.address(), strconv.Itoa(port)))
			if err == nil {
				context.AfterFunc(ctx, func() { conn.Close() })
			}
			return conn, err
		}
		d.readers[m] = &postgres.Client{Dial: dial}
		writers.Go(func() { d.insert(ctx, m, &postgres.Client{Dial: dial}) })
	}
	c.t.Cleanup(writers.Wait)
	return d
}

// insert commits at most one row a second. A commit has no time limit, because a suspended volume may complete it much later.
func (d *database) insert(ctx context.Context, m *machine, client *postgres.Client) {
	for ; ctx.Err() == nil; time.Sleep(time.Second) {
		if d.paused.Load() {
			continue
		}
		row := commit{id: d.lastID.Add(1), on: m, began: time.Now()}
		_, err := client.Query(fmt.Sprintf("INSERT INTO commits VALUES (%d, repeat('x', 200))", row.id))
		row.ended = time.Now()
		d.mu.Lock()
		d.errors[m.name] = err
		if err == nil {
			d.commits = append(d.commits, row)
		}
		d.mu.Unlock()
		if err != nil {
			time.Sleep(time.Second)
		}
	}
}

// since returns the commits that began after a moment.
func (d *database) since(moment time.Time) []commit {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(d.commits), func(c commit) bool { return c.began.Before(moment) })
}

func (d *database) String() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return fmt.Sprintf("%d commits; last errors: %v", len(d.commits), d.errors)
}

// awaitCommits waits for new commits, and returns the first of them.
func (c *leanCluster) awaitCommits(d *database) commit {
	c.t.Helper()
	began := time.Now()
	c.await("commits", func() error {
		if len(d.since(began)) < 3 {
			return fmt.Errorf("no progress after %v", d)
		}
		return nil
	})
	return d.since(began)[0]
}

// stored returns the IDs that the database has on a machine.
func (c *leanCluster) stored(d *database, m *machine) map[int64]bool {
	c.t.Helper()
	var list string
	c.await("the rows", func() (err error) { // the reader's connection may be from before a fault
		list, err = d.readers[m].Query("SELECT coalesce(string_agg(id::text, ' '), '') FROM commits")
		return err
	})
	ids := map[int64]bool{}
	for field := range strings.FieldsSeq(list) {
		id, err := strconv.ParseInt(field, 10, 64)
		if err != nil {
			c.t.Fatal(err)
		}
		ids[id] = true
	}
	return ids
}

// verify waits until the database accepts commits, checks that it has every acknowledged commit, and returns its machine.
func (c *leanCluster) verify(d *database) *machine {
	c.t.Helper()
	m := c.awaitCommits(d).on
	want := d.since(time.Time{})
	stored := c.stored(d, m)
	var lost []string
	for _, row := range want {
		if !stored[row.id] {
			lost = append(lost, fmt.Sprintf("%d on %s at %s", row.id, row.on.name, row.began.Format(time.TimeOnly)))
		}
	}
	if len(lost) > 0 {
		c.t.Fatalf("%s lacks %d of %d acknowledged commits: %s", m.name, len(lost), len(want), strings.Join(lost, ", "))
	}
	c.logf("%s has all %d acknowledged commits", m.name, len(want))
	return m
}

// expectNoCommits checks that no machine acknowledges a new commit for a while. A busy machine may miss a fault, but does not fail.
func (c *leanCluster) expectNoCommits(d *database) {
	c.t.Helper()
	began := time.Now()
	time.Sleep(15 * time.Second)
	if rows := d.since(began); len(rows) > 0 {
		c.t.Fatalf("%s has acknowledged %d commits, want none", rows[0].on.name, len(rows))
	}
}
