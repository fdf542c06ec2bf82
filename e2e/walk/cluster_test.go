package walk

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/e2e/walk/script"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

const (
	// clusterSubject is the subject of the actions that concern no single application.
	clusterSubject = "cluster"
	// bystanderNode is never drained or removed.
	bystanderNode  = "n1"
	passphraseFile = "passphrase"
	imageFile      = "image.tar"
	// withStandby is the choice of members for a voter and a standby.
	withStandby = "standby"
	// reapplyInterval is the pause of the loop that applies a file again and again.
	reapplyInterval = 4 * time.Second
)

// cluster is a testbed with its applications, and the script of all that has happened to it.
type cluster struct {
	t      *testing.T
	bed    *testbed.Testbed
	config *rest.Config
	kube   kubernetes.Interface
	// dir is the working directory of the commands, on all hosts.
	dir     string
	seed    uint64
	script  script.Script
	apps    []*app
	members []string
	// hasStandby means that the members are a voter and a standby.
	hasStandby bool
	// spare is the space in MiB that a tight disk leaves for further volumes. It is 0 for roomy disks.
	spare    int
	catalog  *catalog
	watcher  *watcher
	registry *testimage.Registry
	// roots has the last result of root for each node.
	roots sync.Map
	// drained has the names of the nodes that the walk has ever drained.
	drained sync.Map

	mu    sync.Mutex
	nodes []string

	ballastMu sync.Mutex
	// tight means that the nodes have their ballast now.
	tight bool

	statusMu   sync.Mutex
	lastStatus *wherryv1.GetStatusResponse
	// statusTime is when the command for lastStatus began.
	statusTime time.Time
}

// newCluster creates the surroundings that setup has recorded, and draws the missing choices. The cluster ends with the test.
func newCluster(t *testing.T, seed uint64, setup *script.Call) *cluster {
	r := rand.New(rand.NewPCG(seed, 0))
	c := &cluster{t: t, dir: harness.TempDir(t), seed: seed, script: script.Script{Setup: setup}}
	c.catalog = &catalog{cluster: c, read: map[string]dataCopy{}, snapshotSeen: map[string]time.Time{}}
	c.watcher = &watcher{changed: make(chan struct{})}
	c.spare = number(setup.Choose(r, "spare-mib", "0", "0", "0", "0", "4", "20", "36"))
	c.apps = appsOf(setup)
	writeFiles(t, c.dir)
	c.createBed(setup, r)
	c.install(&call{step: c.newStep(nil), Call: setup})
	return c
}

// appsOf returns the applications that a setup lists, or all. The bystander is always among them.
func appsOf(setup *script.Call) []*app {
	wanted, limited := setup.Choices["apps"]
	return slices.DeleteFunc(newApps(), func(a *app) bool {
		return limited && a.name != bystander && !slices.Contains(strings.Split(wanted, ","), a.name)
	})
}

// number parses a choice.
func number(choice string) int {
	n, _ := strconv.Atoi(choice) // the options are numbers
	return n
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) repository() string { return filepath.Join(c.dir, "repository") }

// writeFiles creates the files that the commands need in their working directory.
func writeFiles(t *testing.T, dir string) {
	payload := make([]byte, 1<<20)
	harness.Must(rand.NewChaCha8([32]byte{}).Read(payload))(t)
	image := harness.Must(writerImage("imported"))(t)
	images := map[string]*testimage.Image{}
	for version := range imageTags {
		images[imageOf(version)] = image
	}
	if err := errors.Join(
		os.CopyFS(dir, os.DirFS("testdata/apps")),
		os.Mkdir(filepath.Join(dir, "repository"), 0o755),
		os.WriteFile(filepath.Join(dir, passphraseFile), []byte("the passphrase of the walk\n"), 0o600),
		os.WriteFile(filepath.Join(dir, payloadFile), payload, 0o644),
		testimage.WriteFile(filepath.Join(dir, imageFile), testimage.WriteOCI, images),
	); err != nil {
		t.Fatal(err)
	}
}

func (c *cluster) createBed(setup *script.Call, r *rand.Rand) {
	members := setup.Choose(r, "members", "1", "3", withStandby)
	c.hasStandby = members == withStandby
	o := testbed.Options{
		Name:       "walk",
		Members:    number(strings.Replace(members, withStandby, "2", 1)),
		Nodes:      number(setup.Choose(r, "nodes", "2", "3")),
		FileSystem: setup.Choose(r, "file-system", "ext4", "xfs"),
		Disk:       1 << 30,
		Settings:   true,
		NodeConfig: "pressure-hold: 5s\n",
	}
	c.bed = harness.NewBedWith(c.t, o)
	c.must(c.bed.Load(c.t.Context(), filepath.Join(c.dir, imageFile)))
	c.registry = testimage.NewRegistry()
	c.t.Cleanup(harness.Must(harness.ServeRegistry(c.t.Context(), c.bed, c.registry))(c.t))
	setup.Commands = []string{
		fmt.Sprintf("testbed up --members %d --nodes %d --disk 1Gi --file-system %s", o.Members, o.Nodes, o.FileSystem),
		"testbed load " + imageFile,
	}
	for i := range o.Members {
		c.members = append(c.members, fmt.Sprint("c", i+1))
	}
	for i := range o.Nodes {
		c.nodes = append(c.nodes, fmt.Sprint("n", i+1))
	}
	config := c.restConfig()
	config.Timeout = 5 * time.Second // the member may have lost its power
	config.ContentType = runtime.ContentTypeProtobuf
	c.config = config
	c.kube = harness.Must(kubernetes.NewForConfig(config))(c.t)
}

// restConfig returns the configuration of a client on the client host, which prints no warnings.
func (c *cluster) restConfig() *rest.Config {
	config := harness.Must(c.bed.RESTConfig(testbed.Client, ""))(c.t)
	config.WarningHandler = rest.NoWarnings{}
	return config
}

// install starts the applications, the backups and the clients.
func (c *cluster) install(u *call) {
	// Scheduled backups would not be part of the script.
	schedule := fmt.Sprintf("0 0 1 %d *", (int(time.Now().Month())+5)%12+1)
	u.must(u.shell(`wherry -n kube-system patch configmap wherry -p '{"data": {"node-monitor-grace-period": "15s", `+
		`"volume-snapshots": "true", "backup-schedule": "%s", "backup-drill-schedule": "never"}}'`, schedule))
	if c.hasStandby {
		u.must(u.shell("wherry cluster members demote c2"))
	}
	for _, a := range c.apps {
		u.must(u.shell("%s", applyCommand(a)))
	}
	u.must(u.shell("wherry annotate namespace %s wherry.dev/backup-schedule=never", bystander))
	c.startClients()
	c.must(u.firstFailure())
	for _, a := range c.apps {
		harness.Eventually(c.t, func() error { return answersSince(a, time.Time{}) })
	}
	u.must(u.within(backupLimit, testbed.Client, "wherry backup configure $PWD/repository --passphrase-file "+passphraseFile))
	c.tighten(u)
	c.must(u.firstFailure())
	for _, a := range c.apps {
		for _, w := range a.writers {
			w.takeEvents()
		}
	}
}

// startClients starts all that runs beside the steps.
func (c *cluster) startClients() {
	ctx := c.t.Context()
	var group sync.WaitGroup
	c.t.Cleanup(group.Wait)
	watching := harness.Must(dynamic.NewForConfig(c.restConfig()))(c.t)
	group.Go(func() { c.watcher.run(ctx, watching) })
	group.Go(func() { c.catalog.run(ctx) })
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		return c.bed.Dial(ctx, testbed.Client, network, address)
	}
	for _, a := range c.apps {
		nodes := c.nodeNames
		if a.name == bystander {
			nodes = func() []string { return []string{bystanderNode} }
		}
		for _, w := range a.writers {
			client := &http.Client{Transport: &http.Transport{DialContext: dial}}
			group.Go(func() {
				defer client.CloseIdleConnections()
				w.run(ctx, client, nodes)
			})
		}
		if a.reapplied {
			loop := fmt.Sprintf("while sleep %.0f && kill -0 $$; do %s; done >/dev/null 2>&1 &", reapplyInterval.Seconds(), applyCommand(a))
			c.script.Setup.Commands = append(c.script.Setup.Commands, loop+" disown")
			group.Go(func() {
				for wake.Sleep(ctx, reapplyInterval) {
					c.execute(ctx, commandLimit, testbed.Client, applyCommand(a)) // like Flux, it just tries again
				}
			})
		}
	}
}

// deliverBrokenVersion does the next turn of the loop now. If a fault has kept a broken version from the cluster, that version would
// otherwise arrive after the application's recovery has ended.
func (c *cluster) deliverBrokenVersion(a *app) {
	if a.reapplied && a.hasBrokenFile() {
		c.execute(c.t.Context(), commandLimit, testbed.Client, applyCommand(a))
	}
}

// look returns the objects of an application. It waits for the API, and returns no objects if that stays unavailable.
func (c *cluster) look(a *app) *view {
	v := &view{}
	_ = c.await(harness.Patience, func() error { // the next check reports an API that stays unavailable
		found, err := a.look(c.t.Context(), c.kube)
		if err == nil {
			v = found
		}
		return err
	})
	return v
}

// await waits for a condition, and returns its last error after the limit.
func (c *cluster) await(limit time.Duration, holds func() error) error {
	for deadline := time.Now().Add(limit); ; {
		err := holds()
		if err == nil || time.Now().After(deadline) || !wake.Sleep(c.t.Context(), pollInterval) {
			return err
		}
	}
}

func (c *cluster) nodeNames() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.nodes)
}

// app returns the application with a name, or nil.
func (c *cluster) app(name string) *app {
	if i := slices.IndexFunc(c.apps, func(a *app) bool { return a.name == name }); i >= 0 {
		return c.apps[i]
	}
	return nil
}

// isRetired reports whether a namespace is that of a retired application.
func (c *cluster) isRetired(namespace string) bool {
	a := c.app(namespace)
	return a != nil && a.retired
}

// active returns the applications that get actions.
func (c *cluster) active() []*app {
	return slices.DeleteFunc(slices.Clone(c.apps), func(a *app) bool { return a.retired || a.name == bystander })
}

// root returns the path at which this process sees the file system of a node whose daemon runs.
func (c *cluster) root(ctx context.Context, node string) (string, error) {
	// Looking the process up takes longer than all else that the catalog does.
	if root, known := c.roots.Load(node); known {
		if name, _ := os.ReadFile(path.Join(path.Dir(root.(string)), "comm")); string(name) == testbed.Noded+"\n" {
			return root.(string), nil
		}
	}
	pid, err := c.bed.Pid(ctx, node)
	if err != nil {
		return "", err
	}
	root := fmt.Sprintf("/proc/%d/root", pid)
	c.roots.Store(node, root)
	return root, nil
}

func (c *cluster) getJSON(ctx context.Context, url string, into any) error {
	body, err := c.kube.CoreV1().RESTClient().Get().AbsPath(url).SetHeader("Accept", runtime.ContentTypeJSON).DoRaw(ctx)
	if err != nil {
		return fmt.Errorf("get %s: %w", url, err)
	}
	return json.Unmarshal(body, into)
}

// status returns what `wherry status` has printed after a time. All applications share the results of one command.
func (c *cluster) status(notBefore time.Time) (*wherryv1.GetStatusResponse, error) {
	c.statusMu.Lock()
	defer c.statusMu.Unlock()
	if c.statusTime.After(notBefore) {
		return c.lastStatus, nil
	}
	began := time.Now()
	r := c.execute(c.t.Context(), commandLimit, testbed.Client, "wherry status -o json")
	status := &wherryv1.GetStatusResponse{}
	if err := protojson.Unmarshal([]byte(r.stdout), status); err != nil {
		return nil, fmt.Errorf("%v: %w", r, err)
	}
	if !status.GetHasLeader() {
		return nil, errors.New("the cluster has no leader")
	}
	c.lastStatus = status
	c.statusTime = began
	return status, nil
}

// checkNodes returns an error unless all nodes work.
func (c *cluster) checkNodes() error {
	nodes, err := c.kube.CoreV1().Nodes().List(c.t.Context(), metav1.ListOptions{})
	if err != nil {
		return err
	}
	for _, n := range nodes.Items {
		if len(n.Spec.Taints) > 0 {
			return fmt.Errorf("node %s has the taint %s", n.Name, n.Spec.Taints[0].Key)
		}
	}
	_, err = c.catalog.recoverable(c.t.Context(), bystander) // needs the sessions of all nodes
	return err
}

// leader returns the member that led when the walk last looked.
func (c *cluster) leader() string {
	status, err := c.status(time.Time{})
	for _, m := range status.GetMembers() {
		if err == nil && m.GetLeader() {
			return m.GetName()
		}
	}
	return c.members[0]
}

const ballast = "/var/ballast"

// tighten fills the disks of the nodes until volumes can take only the spare space. A node leaves 15 % of its disk free.
func (c *cluster) tighten(u *call) {
	if c.spare == 0 || c.tight {
		return
	}
	for _, node := range c.nodeNames() {
		u.must(u.on(node, "rm -f %s; set -- $(df -m /var | tail -n 1); fallocate -l $(($4 - $2 * 15 / 100 - %d))M %[1]s", ballast, c.spare))
	}
	c.tight = true
}

// loosen removes the ballast until the end of the round. Other callers wait for that.
func (c *cluster) loosen(u *call) {
	c.ballastMu.Lock()
	defer c.ballastMu.Unlock()
	if !c.tight {
		return
	}
	for _, node := range c.nodeNames() {
		u.must(u.on(node, "rm -f %s", ballast))
	}
	c.tight = false
}

// logs returns the log of each daemon by its host.
func (c *cluster) logs() map[string]string {
	all := map[string]string{}
	for _, m := range harness.Must(c.bed.Machines())(c.t) {
		if text, err := os.ReadFile(c.bed.LogFile(m.Name, m.Role.Daemon())); err == nil { // the client has none
			all[m.Name] = string(text)
		}
	}
	return all
}

// removal matches the line that a node logs when it removes data for good, with its time.
var removal = regexp.MustCompile(`(?m)^time=(\S+) .*msg="removed the data of a volume".*`)

// removalsSince returns the nodes' lines about removed data after a time that contain a text.
func (c *cluster) removalsSince(start time.Time, text string) (lines []string) {
	logs := c.logs()
	for _, host := range slices.Sorted(maps.Keys(logs)) {
		for _, line := range removal.FindAllStringSubmatch(logs[host], -1) {
			if at, err := time.Parse(time.RFC3339, line[1]); err == nil && at.After(start) && strings.Contains(line[0], text) {
				lines = append(lines, host+": "+line[0])
			}
		}
	}
	return lines
}
