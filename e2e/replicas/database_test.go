package replicas

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// database is a PostgreSQL on a volume, and a client outside the guests that records each acknowledged commit.
type database struct {
	*volume
	t *testing.T
	// stopClient returns when the client has ended.
	stopClient func()

	mu           sync.Mutex
	acknowledged []int
	lastError    error
}

func newDatabase(t *testing.T, v *volume) *database {
	t.Helper()
	d := &database{volume: v, t: t}
	v.primary.Load().run("cp -a /seed %[1]s/data; sync -f %[1]s", v.dir())
	d.start()
	ctx, cancel := context.WithCancel(t.Context())
	var client sync.WaitGroup
	client.Go(func() { d.insert(ctx) })
	d.stopClient = func() {
		cancel()
		client.Wait()
	}
	t.Cleanup(d.stopClient)
	return d
}

// start starts PostgreSQL on the primary, without waiting for its recovery.
func (d *database) start() {
	d.t.Helper()
	d.primary.Load().run(`%[1]s
		rm -f %[2]s/data/postmaster.pid /tmp/.s.PGSQL.%[3]d.lock
		setpriv --reuid 70 --regid 70 --clear-groups /usr/lib/postgresql/15/bin/postgres -D %[2]s/data -k /tmp -p %[3]d >/dev/console 2>&1 &`,
		d.asUser(), d.dir(), 5432+d.number)
}

func (d *database) query(statement string) (string, error) {
	value := new(string)
	if err := d.primary.Load().call("Query", [2]string{fmt.Sprint("/tmp/.s.PGSQL.", 5432+d.number), statement}, value); err != nil {
		return "", err
	}
	return *value, nil
}

// insert commits at most one row a second. After an error, it waits longer: each attempt starts a process in the guest.
func (d *database) insert(ctx context.Context) {
	for id := 0; ctx.Err() == nil; id++ {
		_, err := d.query(fmt.Sprintf("INSERT INTO commits VALUES (%d, repeat('x', 200))", id))
		d.mu.Lock()
		d.lastError = err
		if err == nil {
			d.acknowledged = append(d.acknowledged, id)
		}
		d.mu.Unlock()
		time.Sleep(time.Second)
		if err != nil {
			time.Sleep(5 * time.Second)
		}
	}
}

func (d *database) commits() ([]int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.acknowledged), d.lastError
}

// awaitCommits waits until the client has made some more commits.
func (d *database) awaitCommits() {
	d.t.Helper()
	before, _ := d.commits()
	eventually(d.t, func() error {
		if now, err := d.commits(); len(now) < len(before)+2 {
			return fmt.Errorf("%v makes no progress after %d commits; last error: %v", d, len(now), err)
		}
		return nil
	})
}

// verify checks that the database has every acknowledged commit, and returns their number.
func (d *database) verify() int {
	d.t.Helper()
	want, _ := d.commits()
	ids, err := d.query("SELECT string_agg(id::text, ' ') FROM commits")
	if err != nil {
		d.t.Fatal(err)
	}
	stored := map[string]bool{}
	for id := range strings.FieldsSeq(ids) {
		stored[id] = true
	}
	lost := slices.DeleteFunc(slices.Clone(want), func(id int) bool { return stored[strconv.Itoa(id)] })
	if len(lost) > 0 {
		d.t.Fatalf("%v has lost %d of %d acknowledged commits: %v", d, len(lost), len(want), lost)
	}
	return len(want)
}
