package setup

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/types/known/anypb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/nodeapi/registration"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/setup/doctor"
	"github.com/wherry-project/wherry/internal/testkit"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fakeCluster is the gRPC API of a cluster, as far as setup uses it.
type fakeCluster struct {
	wherryv1.UnimplementedClusterServer
	internalv1.UnimplementedMembershipServer
	wherryv1.UnimplementedResourcesServer
	ca      *pki.Authority
	address string

	mu       sync.Mutex
	tokens   map[string]*wherryv1.CreateTokenRequest // by ID
	nodes    map[string]*corev1.Node
	settings *corev1.ConfigMap
	checks   []string // role and name of each CheckJoin
	replaced []string // the names for which a token was created
	refusal  error    // of CheckJoin, and of reading a Node
	members  int32
}

func newCluster(t *testing.T) *fakeCluster {
	t.Helper()
	ca, err := pki.NewAuthority("test", time.Now())
	must(t, err)
	keys, err := ca.NewKeyPair(filepath.Join(t.TempDir(), "pki"), pki.MemberRequest("c0", []string{"c0"}, nil), time.Now())
	must(t, err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	c := &fakeCluster{
		ca:      ca,
		address: l.Addr().String(),
		tokens:  map[string]*wherryv1.CreateTokenRequest{},
		nodes:   map[string]*corev1.Node{},
		members: 2,
	}
	s := grpc.NewServer(grpc.Creds(credentials.NewTLS(keys.ServerConfig())),
		grpc.ChainUnaryInterceptor(apierr.ServerUnary, c.serialize))
	wherryv1.RegisterClusterServer(s, c)
	internalv1.RegisterMembershipServer(s, c)
	wherryv1.RegisterResourcesServer(s, c)
	testkit.Serve(t, s, l)
	return c
}

// serialize holds the lock during each call.
func (c *fakeCluster) serialize(
	ctx context.Context, r any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler,
) (any, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return next(ctx, r)
}

// with runs f while no call is in progress.
func (c *fakeCluster) with(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

func (c *fakeCluster) CreateToken(
	_ context.Context, r *wherryv1.CreateTokenRequest,
) (*wherryv1.CreateTokenResponse, error) {
	if name := r.GetReplace(); name != "" {
		if c.nodes[name] == nil {
			return nil, apierr.NotFound("nodes", name)
		}
		c.replaced = append(c.replaced, name)
	}
	token, err := pki.NewToken(c.ca.Hash())
	c.tokens[token.ID] = r
	return &wherryv1.CreateTokenResponse{Token: token.String()}, err
}

func (c *fakeCluster) DeleteToken(
	_ context.Context, r *wherryv1.DeleteTokenRequest,
) (*wherryv1.DeleteTokenResponse, error) {
	delete(c.tokens, r.GetId())
	return &wherryv1.DeleteTokenResponse{}, nil
}

func (c *fakeCluster) CheckJoin(_ context.Context, r *internalv1.CheckJoinRequest) (*internalv1.CheckJoinResponse, error) {
	c.checks = append(c.checks, fmt.Sprint(r.GetRole(), " ", r.GetName()))
	return &internalv1.CheckJoinResponse{
		PodCidr:      defaultPods,
		ServiceCidr:  defaultServices,
		UnixMillis:   time.Now().UnixMilli(),
		OtherMembers: c.members,
		Standby:      r.GetStandby() && c.members == 1, // otherwise like an older version
	}, c.refusal
}

func (c *fakeCluster) Get(_ context.Context, r *wherryv1.GetRequest) (*wherryv1.GetResponse, error) {
	resource := r.GetTarget().GetResource()
	name := r.GetTarget().GetName()
	var object *anypb.Any
	var err error
	switch {
	case resource == "nodes" && c.refusal != nil:
		err = c.refusal
	case resource == "nodes" && c.nodes[name] != nil:
		object, err = api.ToAny(c.nodes[name])
	case resource == "configmaps" && c.settings != nil:
		object, err = api.ToAny(c.settings)
	default:
		err = apierr.NotFound(resource, name)
	}
	return &wherryv1.GetResponse{Object: api.ProtobufObject(object)}, err
}

func (c *fakeCluster) Create(_ context.Context, r *wherryv1.CreateRequest) (*wherryv1.CreateResponse, error) {
	c.settings = &corev1.ConfigMap{}
	return &wherryv1.CreateResponse{}, api.FromAny(r.GetObject().GetProtobuf(), c.settings)
}

func (c *fakeCluster) Patch(_ context.Context, r *wherryv1.PatchRequest) (*wherryv1.PatchResponse, error) {
	return &wherryv1.PatchResponse{}, json.Unmarshal([]byte(r.GetPatch()), c.settings) // merges into the map
}

// register stores a Node with the given condition Ready. An existing Node keeps its labels.
func (c *fakeCluster) register(name, machineID string, ready corev1.ConditionStatus, labels map[string]string) {
	c.with(func() {
		if c.nodes[name] == nil {
			c.nodes[name] = &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: labels}}
		}
		c.nodes[name].Status = corev1.NodeStatus{
			NodeInfo:   corev1.NodeSystemInfo{MachineID: machineID},
			Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}},
		}
	})
}

// The files of a machine.
const (
	memberFile     = "/etc/wherry/controld.yaml"
	nodeFile       = "/etc/wherry/noded.yaml"
	kubeconfigFile = "/etc/wherry/admin.kubeconfig"
	memberData     = "/var/lib/wherry/controld"
	nodeData       = "/var/lib/wherry/noded"
)

// machine is a host in a directory, with one network interface. Its programs are simulated: they leave the
// files that the real programs leave.
type machine struct {
	*host
	t       *testing.T
	cluster *fakeCluster

	ran           []string // the commands that succeeded, without paths and with MEMBER for the cluster's address
	stdin         []string // their input
	failing       string   // a command that begins with this text fails
	journal       string
	out, warnings strings.Builder
}

func newMachine(t *testing.T) *machine {
	m := &machine{t: t, cluster: newCluster(t)}
	own := netip.MustParsePrefix("192.168.1.5/24")
	m.host = &host{
		Machine: doctor.Machine{
			Root:      t.TempDir(),
			Programs:  "/usr/bin",
			Addresses: []daemon.Address{{Interface: "eth0", Prefix: own}},
			Holder:    func(_, _ netip.Addr) (string, error) { return "", nil },
		},
		hostname:      "Box",
		defaultSource: own.Addr(),
		ownAddress:    func(string) (netip.Addr, error) { return own.Addr(), nil },
		execute:       m.simulate,
	}
	must(t, os.Mkdir(m.path("/run"), 0o755))
	m.write("/etc/machine-id", "box-id\n")
	_, port, err := net.SplitHostPort(m.cluster.address)
	must(t, err)
	m.write(memberFile, "# mine\ngrpc-port: "+port+"\n")
	return m
}

// options returns the options of Create. They skip the checks that need a real machine's files.
func (m *machine) options() Options {
	return Options{
		Skip:     without(doctor.Checks(), []string{"name", "address", "api-address", "ranges"}),
		Out:      &m.out,
		Warnings: &m.warnings,
		Progress: func(string) func() { return func() {} },
	}
}

// joinOptions returns the options with which the machine joins its cluster as a node.
func (m *machine) joinOptions() Options {
	token, err := pki.NewToken(m.cluster.ca.Hash())
	must(m.t, err)
	o := m.options()
	o.Join = m.cluster.address
	o.Token = token
	return o
}

// run runs Create or Join, whichever the options are for.
func (m *machine) run(o Options) error {
	if o.Join != "" {
		return m.join(m.t.Context(), o)
	}
	_, err := m.create(m.t.Context(), o)
	return err
}

func (m *machine) write(name, text string) {
	must(m.t, os.MkdirAll(filepath.Dir(m.path(name)), 0o755))
	must(m.t, os.WriteFile(m.path(name), []byte(text), 0o600))
}

// files returns the contents of all files.
func (m *machine) files() map[string]string {
	all := map[string]string{}
	must(m.t, fs.WalkDir(os.DirFS(m.Root), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			all[name] = m.read(name)
		}
		return err
	}))
	return all
}

// keys returns the keys that setup has written into a daemon's file, as YAML.
func (m *machine) keys(file string) string {
	var keys map[string]any
	must(m.t, yaml.Unmarshal([]byte(m.read(file)), &keys))
	delete(keys, "grpc-port")
	if len(keys) == 0 {
		return ""
	}
	text, err := yaml.Marshal(keys)
	must(m.t, err)
	return string(text)
}

func (m *machine) settings(file string) settings {
	var s settings
	must(m.t, yaml.Unmarshal([]byte(m.read(file)), &s))
	return s
}

func (m *machine) simulate(_ context.Context, stdin, program string, args ...string) (string, error) {
	if program == "journalctl" {
		return m.journal, nil
	}
	line := filepath.Base(program) + " " + strings.Join(args, " ")
	line = strings.ReplaceAll(line, m.cluster.address, "MEMBER")
	if m.failing != "" && strings.HasPrefix(line, m.failing) {
		return "", errors.New("simulated failure")
	}
	m.ran = append(m.ran, line)
	m.stdin = append(m.stdin, stdin)
	switch filepath.Base(program) + " " + args[0] {
	case "controld init", "controld restore":
		m.becomeMember(m.cluster.ca, m.settings(memberFile).Name)
		return "copies\ncluster as of DATE\n\nnext: start controld\n", nil
	case "controld join":
		m.becomeMember(m.cluster.ca, m.settings(memberFile).Name, args[1])
	case "noded join":
		if _, err := pki.ParseToken(stdin); err != nil {
			return "", err
		}
		m.becomeNode(m.cluster.ca, m.settings(nodeFile).Name)
	}
	switch line {
	case "systemctl start controld.service":
		m.writeKubeconfig(m.cluster.ca)
	case "systemctl start noded.service":
		s := m.settings(nodeFile)
		initial, err := registration.Parse(s.Labels, nil)
		must(m.t, err)
		m.cluster.register(s.Name, "box-id", corev1.ConditionTrue, initial.Labels)
	}
	return "", nil
}

func (m *machine) writeIdentity(ca *pki.Authority, request pki.Request, dir, recordFile string, r record) {
	must(m.t, os.MkdirAll(filepath.Dir(m.path(dir)), 0o700))
	_, err := ca.NewKeyPair(m.path(dir), request, time.Now())
	must(m.t, err)
	text, err := json.Marshal(r)
	must(m.t, err)
	m.write(recordFile, string(text))
}

func (m *machine) becomeMember(ca *pki.Authority, name string, joined ...string) {
	r := record{Joined: joined}
	r.Settings.PodCIDR = cmp.Or(m.settings(memberFile).PodCIDR, defaultPods)
	r.Settings.ServiceCIDR = defaultServices
	request := pki.MemberRequest(name, []string{name}, nil)
	m.writeIdentity(ca, request, memberData+"/member/identity", memberData+"/member/member.json", r)
}

func (m *machine) becomeNode(ca *pki.Authority, name string) {
	m.writeIdentity(ca, pki.NodeRequest(name, nil, nil), nodeData+"/pki", nodeData+"/cluster.json", record{})
}

func (m *machine) writeKubeconfig(ca *pki.Authority) {
	if m.read(kubeconfigFile) != "" {
		return
	}
	key, err := pki.NewKey()
	must(m.t, err)
	keyPEM, err := pki.EncodeKey(key)
	must(m.t, err)
	cert, err := ca.Sign(key.Public(), pki.AdminRequest(), time.Now())
	must(m.t, err)
	encode := base64.StdEncoding.EncodeToString
	m.write(kubeconfigFile, fmt.Sprintf(`
clusters:
- cluster: {certificate-authority-data: %s}
users:
- user: {client-certificate-data: %s, client-key-data: %s}
`, encode(pki.EncodeCertificate(ca.Certificate().Raw)), encode(pki.EncodeCertificate(cert)), encode(keyPEM)))
}

// otherCA returns the CA of another cluster.
func (m *machine) otherCA() *pki.Authority {
	ca, err := pki.NewAuthority("other", time.Now())
	must(m.t, err)
	return ca
}
