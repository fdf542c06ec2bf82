package cli

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/testkit"
)

// server is a fake of a controld's gRPC services that records the requests.
type server struct {
	wherryv1.UnimplementedClusterServer
	wherryv1.UnimplementedImagesServer
	imported []byte
	nodes    []string
	users    map[string]*wherryv1.AddUserRequest
	images   []string // the references that were pulled and not removed
	suffix   string   // of the tag of an imported image
}

func (s *server) CreateToken(_ context.Context, r *wherryv1.CreateTokenRequest) (*wherryv1.CreateTokenResponse, error) {
	if r.GetTtl().GetSeconds() < 60 {
		return nil, apierr.New(apierr.ErrInvalid, "a token lives a minute at least")
	}
	return &wherryv1.CreateTokenResponse{Token: fmt.Sprintf("token-%v-%d", r.GetRole(), r.GetTtl().GetSeconds()),
		ExpireTime: stamp("2030-01-01T00:00:00Z")}, nil
}

func (s *server) ListTokens(context.Context, *wherryv1.ListTokensRequest) (*wherryv1.ListTokensResponse, error) {
	return &wherryv1.ListTokensResponse{Tokens: []*wherryv1.JoinToken{
		{Id: "abcdefgh", Role: wherryv1.Role_ROLE_NODE, ExpireTime: stamp("2030-01-01T00:00:00Z")},
		{Id: "ijklmnop", Role: wherryv1.Role_ROLE_CONTROL, ExpireTime: stamp("2030-01-02T00:00:00Z"), Replace: "c3"},
	}}, nil
}

func (s *server) DeleteToken(_ context.Context, r *wherryv1.DeleteTokenRequest) (*wherryv1.DeleteTokenResponse, error) {
	if r.GetId() != "abcdefgh" {
		return nil, status.Error(codes.NotFound, "join token not found")
	}
	return &wherryv1.DeleteTokenResponse{}, nil
}

func (s *server) ListMembers(context.Context, *wherryv1.ListMembersRequest) (*wherryv1.ListMembersResponse, error) {
	return &wherryv1.ListMembersResponse{Members: []*wherryv1.Member{
		{Id: "a1", Name: "c1", Address: "10.0.0.1:7443", Leader: true, Voter: true, Reachable: true},
		{Id: "a2", Name: "c2", Address: "10.0.0.2:7443", Voter: true},
	}}, nil
}

func (s *server) GetVersions(context.Context, *wherryv1.GetVersionsRequest) (*wherryv1.GetVersionsResponse, error) {
	return &wherryv1.GetVersionsResponse{
		Level: 1, PossibleLevel: 1,
		Members: []*wherryv1.ProgramVersion{{Name: "c1", Version: "v2", Level: 2}, {Name: "c2", Version: "v1", Level: 1}, {Name: "c3"}},
		Nodes:   []*wherryv1.ProgramVersion{{Name: "n1", Version: "v2", Level: 2}},
	}, nil
}

func (s *server) RemoveMember(_ context.Context, r *wherryv1.RemoveMemberRequest) (*wherryv1.RemoveMemberResponse, error) {
	if r.GetId() == "c9" {
		return nil, apierr.NotFound("members", r.GetId())
	}
	if r.GetId() != "a2" {
		return nil, status.Error(codes.InvalidArgument, r.GetId()+" is the only member that votes")
	}
	return &wherryv1.RemoveMemberResponse{}, nil
}

func (s *server) SetStandby(_ context.Context, r *wherryv1.SetStandbyRequest) (*wherryv1.SetStandbyResponse, error) {
	if r.GetId() == "a1" && r.GetStandby() {
		return nil, status.Error(codes.InvalidArgument, "a1 is the only member that votes")
	}
	return &wherryv1.SetStandbyResponse{}, nil
}

func (s *server) RemoveNode(_ context.Context, r *wherryv1.RemoveNodeRequest) (*wherryv1.RemoveNodeResponse, error) {
	if r.GetName() != "n1" {
		return nil, apierr.NotFound("nodes", r.GetName())
	}
	return &wherryv1.RemoveNodeResponse{StrandedClaims: []*wherryv1.Subject{{Namespace: "shop", Name: "data"}}}, nil
}

func (s *server) RotateTokenKey(context.Context, *wherryv1.RotateTokenKeyRequest) (*wherryv1.RotateTokenKeyResponse, error) {
	return &wherryv1.RotateTokenKeyResponse{Key: "abc", Accepted: 2}, nil
}

func (s *server) TransferLeadership(_ context.Context,
	r *wherryv1.TransferLeadershipRequest) (*wherryv1.TransferLeadershipResponse, error) {
	if r.GetId() != "" && r.GetId() != "a2" {
		return nil, status.Error(codes.NotFound, r.GetId())
	}
	return &wherryv1.TransferLeadershipResponse{}, nil
}

func (s *server) ListImages(context.Context, *wherryv1.ListImagesRequest) (*wherryv1.ListImagesResponse, error) {
	return &wherryv1.ListImagesResponse{Images: []*wherryv1.NodeImage{
		{Node: "n1", Id: "sha256:0123456789abcdef", Tags: []string{"web:1", "web:latest"}, SizeBytes: 3 << 20},
		{Node: "n2", Id: "sha256:ff", Digests: []string{"web@sha256:ff"}, SizeBytes: 25<<20 + 7},
	}}, nil
}

// LoadImages wants the first layer of the first image.
func (s *server) LoadImages(stream grpc.BidiStreamingServer[wherryv1.LoadImagesRequest, wherryv1.LoadImagesResponse]) error {
	m, err := stream.Recv()
	if err != nil {
		return err
	}
	s.nodes = m.GetNodes()
	if len(s.nodes) == 1 {
		return apierr.NotFound("nodes", s.nodes[0])
	}
	var manifest struct{ Layers []struct{ Digest string } }
	if err = json.Unmarshal(m.GetImages()[0].GetManifest(), &manifest); err == nil {
		err = stream.Send(&wherryv1.LoadImagesResponse{Want: manifest.Layers[0].Digest})
	}
	image := &wherryv1.NodeImage{Node: "n1", Id: "sha256:ab", Tags: []string{m.GetImages()[0].GetName() + s.suffix}}
	for s.imported = nil; err == nil && len(s.imported) < len(bigLayer()); s.imported = append(s.imported, m.GetData()...) {
		m, err = stream.Recv()
	}
	result := &wherryv1.ImportImagesResponse{Images: []*wherryv1.NodeImage{image}}
	return errors.Join(err, stream.Send(&wherryv1.LoadImagesResponse{Result: result}))
}

// bigLayer takes several messages.
func bigLayer() []byte { return bytes.Repeat([]byte("0123456789"), chunk/4) }

// imageArchive returns a Docker archive of the image web:1, whose first layer is bigLayer.
func imageArchive(t *testing.T) []byte {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for name, body := range map[string]string{
		"big": string(bigLayer()), "small": "x", "config": `{"rootfs":{"diff_ids":["sha256:1","sha256:2"]}}`,
		"manifest.json": `[{"Config":"config","RepoTags":["web:1"],"Layers":["big","small"]}]`,
	} {
		err := w.WriteHeader(&tar.Header{Name: name, Size: int64(len(body))})
		if _, writeErr := io.WriteString(w, body); errors.Join(err, writeErr, w.Flush()) != nil {
			t.Fatal(err, writeErr)
		}
	}
	return out.Bytes()
}

func (s *server) VerifyImages(context.Context, *wherryv1.VerifyImagesRequest) (*wherryv1.VerifyImagesResponse, error) {
	image := &wherryv1.NodeImage{Node: "n1", Id: "sha256:ab"}
	return &wherryv1.VerifyImagesResponse{Images: []*wherryv1.VerifiedImage{{Image: image, Damaged: true, RepairError: "no peer"}}}, nil
}

func (s *server) ExportImage(r *wherryv1.ExportImageRequest, out grpc.ServerStreamingServer[wherryv1.ExportImageResponse]) error {
	if r.GetReference() != "web:1" {
		return apierr.NotFound("images", r.GetReference())
	}
	for range 3 {
		if err := out.Send(&wherryv1.ExportImageResponse{Data: []byte("abc")}); err != nil {
			return err
		}
	}
	return nil
}

// serve starts a server and returns it with its address and the path of a
// kubeconfig that names it.
func serve(t *testing.T) (s *server, address, kubeconfig string) {
	t.Helper()
	cert, certPEM, keyPEM := selfSigned(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s = &server{users: map[string]*wherryv1.AddUserRequest{}}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(certPEM)
	g := grpc.NewServer(
		grpc.Creds(credentials.NewTLS(&tls.Config{Certificates: []tls.Certificate{cert}, ClientAuth: tls.RequireAndVerifyClientCert,
			ClientCAs: pool})),
		grpc.UnaryInterceptor(apierr.ServerUnary), grpc.StreamInterceptor(apierr.ServerStream))
	wherryv1.RegisterClusterServer(g, s)
	wherryv1.RegisterImagesServer(g, s)
	testkit.Serve(t, g, l)
	config := clientcmdapi.NewConfig()
	config.Clusters["c"] = &clientcmdapi.Cluster{Server: "https://127.0.0.1:6443", CertificateAuthorityData: certPEM}
	config.AuthInfos["u"] = &clientcmdapi.AuthInfo{ClientCertificateData: certPEM, ClientKeyData: keyPEM}
	config.Contexts["x"] = &clientcmdapi.Context{Cluster: "c", AuthInfo: "u"}
	config.CurrentContext = "x"
	kubeconfig = filepath.Join(t.TempDir(), "config")
	if err := clientcmd.WriteToFile(*config, kubeconfig); err != nil {
		t.Fatal(err)
	}
	return s, l.Addr().String(), kubeconfig
}

func selfSigned(t *testing.T) (cert tls.Certificate, certPEM, keyPEM []byte) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "kubernetes-admin"},
		NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true,
		KeyUsage:    x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth}}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	certPEM = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	keyPEM = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER})
	cert, err = tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		t.Fatal(err)
	}
	return cert, certPEM, keyPEM
}

func execute(stdin string, args ...string) (out, errOut string, err error) {
	var o, e bytes.Buffer
	args = append([]string{"wherry"}, args...)
	root := New("v1.2.3", genericiooptions.IOStreams{In: strings.NewReader(stdin), Out: &o, ErrOut: &e}, args)
	root.SetArgs(args[1:])
	root.SetOut(&o)
	root.SetErr(&e)
	root.SilenceErrors = true
	root.SilenceUsage = true
	err = root.Execute()
	return o.String(), e.String(), err
}

func TestCommands(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("SUDO_USER", "")
	s, address, kubeconfig := serve(t)
	archive := filepath.Join(t.TempDir(), "web.tar")
	big := imageArchive(t)
	if err := os.WriteFile(archive, big, 0o600); err != nil {
		t.Fatal(err)
	}
	tests := []struct {
		args, stdin   string
		out, err      string
		alsoIn, nodes string // in out; sent
	}{
		{args: "cluster token create --role node", out: "token-ROLE_NODE-86400\n"},
		{args: "cluster token create --role control --ttl 90s", out: "token-ROLE_CONTROL-90\n"},
		{args: "cluster token create --role node --ttl 0s", err: "--ttl must be a duration"},
		{args: "cluster token create --role node --print-join-command",
			out: "wherry cluster join 10.0.0.1:7443 <<<token-ROLE_NODE-86400\n"},
		{args: "cluster token create --role control --standby --print-join-command",
			out: "wherry cluster join 10.0.0.1:7443 --standby <<<token-ROLE_CONTROL-86400\n"},
		{args: "cluster token create --role control --standby", err: "--standby needs --role control and --print-join-command"},
		{args: "cluster token create --role control --replace c2 --print-join-command",
			out: "wherry cluster join 10.0.0.1:7443 --member --replace --name c2 <<<token-ROLE_CONTROL-86400\n"},
		{args: "cluster backup " + archive, err: "already exists: choose another name, or use --force"},
		{args: "cluster rotate-token-key --finish", out: "only tokens signed with key abc are accepted\n"},
		{args: "image list -o wide", err: "--output must be json or empty"},
		{args: "cluster token create --ttl 90s", err: `--role must be node or control, not ""`},
		{args: "cluster token create --role node --ttl 2s", err: "a token lives a minute at least"},
		{args: "cluster members",
			alsoIn: "c1     Ready          leader     10.0.0.1:7443   a1\nc2     NotReachable   follower   10.0.0.2:7443   a2\n"},
		{args: "cluster members -o json", alsoIn: `"leader": true`},
		{args: "cluster members -o yaml", err: "--output must be json or empty"},
		{args: "cluster members list", alsoIn: "c1     Ready          leader     10.0.0.1:7443   a1\n"},
		{args: "cluster upgrade", out: "PROGRAM    NAME   VERSION              LEVEL\n" +
			"controld   c1     v2                   2\n" +
			"controld   c2     v1                   1 (too old for 2)\n" +
			"controld   c3     (does not respond)   ?\n" +
			"noded      n1     v2                   2\n" +
			"\nThe cluster has level 1; it can rise to 2 when all of them understand it.\n"},
		{args: "cluster upgrade --finish", err: "member c2 supports only level 1"},
		{args: "-n default --context x cluster members", alsoIn: "c1     Ready"},
		{args: "--context=x image list", alsoIn: "web:latest"},
		{args: "image load web.tar", err: `unknown command "load" for "wherry image": use one of export, import, list`},
		{args: "image load", err: "Did you mean this?\n\twherry image import"},
		{args: "image load -i web.tar", err: "Did you mean this?\n\twherry image import"},
		{args: "image import", err: "\nusage: wherry image import FILE…"},
		{args: "cluster members remve c1", err: "Did you mean this?\n\twherry cluster members remove"},
		{args: "cluster status", err: "Did you mean this?\n\twherry cluster members"},
		{args: "join --token x", err: "Did you mean this?\n\twherry cluster join"},
		{args: "certificate aprove", err: "Did you mean this?\n\twherry certificate approve"},
		{args: "cluster bakup", err: "Did you mean this?\n\twherry cluster backup"},
		{args: "cluster token status", err: `unknown command "status" for "wherry cluster token"`},
		{args: "cluster token", alsoIn: "Manage join tokens"},
		{args: "cluster members nonsense", err: "nonsense"},
		{args: "cluster token list",
			out: "ID         ROLE      EXPIRES                REPLACES\nabcdefgh   node      2030-01-01T00:00:00Z   <none>\n" +
				"ijklmnop   control   2030-01-02T00:00:00Z   c3\n"},
		{args: "cluster token delete abcdefgh", out: "join token abcdefgh deleted\n"},
		{args: "cluster token delete zzz", err: "join token not found"},
		{args: "cluster members remove", err: "accepts 1 arg"},
		{args: "cluster members remove c9", err: `no member is named "c9"; there are c1, c2`},
		{args: "cluster members remove c2",
			out: "member c2 removed; before it joins again, stop it and run `controld leave` there\n" +
				"its disk still contains the cluster's keys and all Secrets: if it is not wiped, " +
				"first run `wherry cluster nodes remove c2` if it was a node too, " +
				"and `wherry backup configure` with new credentials, a new passphrase and a new location if you have backups; " +
				"then run `wherry cluster rotate-ca` and " +
				"`wherry cluster rotate-token-key`, both also with --finish, and change the Secrets\n"},
		{args: "cluster members remove a1", err: "is the only member that votes"},
		{args: "cluster members demote c2", out: "member c2 is now the standby\n"},
		{args: "cluster members demote c1", err: "is the only member that votes"},
		{args: "cluster members promote c1", out: "member c1 is now a voter\n"},
		{args: "cluster members promote c9", err: `no member is named "c9"`},
		{args: "cluster members transfer-leadership", out: "leadership transferred to another member\n"},
		{args: "cluster members transfer-leadership c2", out: "leadership transferred to c2\n"},
		{args: "cluster members transfer-leadership c9", err: `no member is named "c9"`},
		{args: "cluster nodes remove", err: "accepts 1 arg"},
		{args: "cluster nodes remove n9", err: `nodes "n9" not found`},
		{args: "cluster nodes remove n1",
			out: "node n1 removed; before it joins again, stop noded there and run `noded leave`, which keeps the data of its claims\n" +
				"It has the data of 1 claim. The pods wait until it joins again, or until you restore the data:\n" +
				"  wherry -n shop restore pvc/data --to last-backup\n"},
		{args: "cluster rotate-token-key", out: "new tokens are signed with key abc; tokens signed with 2 keys are accepted\n"},
		{args: "image list",
			alsoIn: "n1     web:latest      0123456789ab   3Mi    pulled\nn2     web@sha256:ff   ff             25Mi   pulled\n"},
		{args: "image import " + archive, out: "imported web:1 (ab) on n1\nsent 640Ki\n"},
		{args: "image import - --node n1,n2", stdin: string(big), out: "imported web:1 (ab) on n1\nsent 640Ki\n", nodes: "n1 n2"},
		{args: "image import -", stdin: "bad" + string(big), err: "read image archive"},
		{args: "image import - --node n9", stdin: string(big), err: `nodes "n9" not found`},
		{args: "image verify", err: "<none> (ab) on n1 is damaged: no peer"},
		{args: "image import /no/such", err: "no such file"},
		{args: "image import " + filepath.Dir(archive), err: "is a directory"},
		{args: "image export web:1 -o -", err: "give --node once"},
		{args: "image export web:1 --node n1", err: "-o is missing"},
		{args: "image export web:1 --node n1 -o -", out: "abcabcabc"},
		{args: "image export gone:1 --node n1 -o " + archive + ".out", err: `images "gone:1" not found`},
		{args: "image export web:1 --node n1 -o " + archive + ".out"},
	}
	for _, tt := range tests {
		t.Run(tt.args, func(t *testing.T) {
			s.imported = nil
			s.nodes = nil
			out, _, err := execute(tt.stdin, append(strings.Fields(tt.args), "--kubeconfig", kubeconfig, "--grpc-address", address)...)
			if tt.err != "" {
				if err == nil || !strings.Contains(err.Error(), tt.err) {
					t.Errorf("error %v, want %q", err, tt.err)
				}
				return
			}
			if err != nil || tt.alsoIn == "" && out != tt.out || !strings.Contains(out, tt.alsoIn) {
				t.Errorf("error %v, out:\n%s", err, out)
			}
			if strings.HasPrefix(tt.args, "image import") && (!bytes.Equal(s.imported, bigLayer()) ||
				strings.Join(s.nodes, " ") != tt.nodes) {
				t.Errorf("%d bytes imported on %v", len(s.imported), s.nodes)
			}
		})
	}
	if b, err := os.ReadFile(archive + ".out"); err != nil || string(b) != "abcabcabc" {
		t.Errorf("exported %q, %v", b, err)
	}
	if left, _ := filepath.Glob(filepath.Dir(archive) + "/.export-*"); len(left) != 0 {
		t.Errorf("left %v", left)
	}
}

func TestNames(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	out, _, err := execute("", "help")
	if err != nil || !strings.Contains(out, "testbed") || !strings.Contains(out, "rollout") {
		t.Errorf("%v\n%s", err, out)
	}
	for _, once := range []string{"controls a Wherry cluster", "\n  volume ", "\n  get "} {
		if n := strings.Count(out, once); n != 1 {
			t.Errorf("the help has %q %d times:\n%s", once, n, out)
		}
	}
	for _, args := range []string{"get -h", "rollout status -h", "create configmap -h", "apply -h"} {
		if out, _, err := execute("", strings.Fields(args)...); err != nil || strings.Contains(out, "kubectl ") ||
			!strings.Contains(out, "wherry ") {
			t.Errorf("%s: %v\n%s", args, err, out)
		}
	}
	if out, _, err := execute("", "version", "--client"); err != nil ||
		!strings.HasPrefix(out, "Wherry Version: v1.2.3\nClient Version: ") {
		t.Errorf("%v\n%s", err, out)
	}
	if out, _, err := execute("", "version", "--client", "-o", "json"); err != nil || !strings.HasPrefix(out, "{") {
		t.Errorf("%v\n%s", err, out)
	}
}

// TestInheritedFlags checks that each command's help lists its parents' flags, and that
// those flags are accepted before and after the command's name.
func TestInheritedFlags(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	for args, want := range map[string][]string{
		"testbed kill -h":         {"--name=", "--testbed-dir="},
		"testbed up -h":           {"--name=", "--testbed-dir=", "--members="},
		"cluster members list -h": {"--grpc-address="},
		"cluster token create -h": {"--grpc-address=", "--role="},
		"image list -h":           {"--grpc-address=", "--node="},
	} {
		out, _, err := execute("", strings.Fields(args)...)
		if err != nil || strings.Contains(out, "[flags]") {
			t.Errorf("%s: %v\n%s", args, err, out)
		}
		for _, w := range want {
			if !strings.Contains(out, w) {
				t.Errorf("the output of %s lacks %s:\n%s", args, w, out)
			}
		}
	}
	for _, args := range []string{"testbed --testbed-dir DIR --name n kill c1", "testbed kill --testbed-dir DIR --name n c1",
		"testbed --name=n kill c1 --testbed-dir DIR"} {
		_, _, err := execute("", strings.Fields(strings.ReplaceAll(args, "DIR", t.TempDir()))...)
		if err == nil || !strings.Contains(err.Error(), `testbed "n" does not exist`) {
			t.Errorf("%s: %v", args, err)
		}
	}
}

func TestRebrand(t *testing.T) {
	for in, want := range map[string]string{
		"kubectl get pods\n  kubectl apply -f x":     "wherry get pods\n  wherry apply -f x",
		"kubectl.kubernetes.io/restartedAt":          "kubectl.kubernetes.io/restartedAt",
		"see 'kubectl explain'; `kubectl` (kubectl)": "see 'wherry explain'; `wherry` (wherry)",
		"--field-manager kubectl-create":             "--field-manager kubectl-create",
	} {
		if got := rebranded(in); got != want {
			t.Errorf("%q became %q, want %q", in, got, want)
		}
	}
}

func (s *server) RotateCA(_ context.Context, r *wherryv1.RotateCARequest) (*wherryv1.RotateCAResponse, error) {
	if r.GetFinish() {
		return &wherryv1.RotateCAResponse{Trusted: []byte("new")}, nil
	}
	csr, err := pki.ParseCSR(r.GetCsr())
	if err != nil {
		return nil, err
	}
	ca, err := pki.NewAuthority("next", time.Now())
	if err != nil {
		return nil, err
	}
	cert, err := ca.Sign(csr.Public, pki.AdminRequest(), time.Now())
	return &wherryv1.RotateCAResponse{Certificate: cert, Trusted: []byte("old and new")}, err
}

// TestRotateCA checks that the rotation updates the credentials in the current
// kubeconfig and leaves the rest unchanged.
func TestRotateCA(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	_, address, kubeconfig := serve(t)
	before, err := clientcmd.LoadFromFile(kubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	out, _, err := execute("", "cluster", "rotate-ca", "--kubeconfig", kubeconfig, "--grpc-address", address)
	if err != nil || !strings.Contains(out, kubeconfig+" is up to date") || !strings.Contains(out, "rotate-ca --finish") {
		t.Fatalf("%s, %v", out, err)
	}
	after, err := clientcmd.LoadFromFile(kubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	if c := after.Clusters["c"]; string(c.CertificateAuthorityData) != "old and new" || c.Server != before.Clusters["c"].Server {
		t.Errorf("the kubeconfig contains %+v", c)
	}
	user := after.AuthInfos["u"]
	if _, err := certparse.KeyPair(user.ClientCertificateData, user.ClientKeyData); err != nil {
		t.Errorf("the new credentials: %v", err)
	}
	if bytes.Equal(user.ClientKeyData, before.AuthInfos["u"].ClientKeyData) {
		t.Error("the key was not replaced")
	}
	if st, err := os.Stat(kubeconfig); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v", st, err)
	}
}

func TestFallback(t *testing.T) {
	home := t.TempDir()
	admin := filepath.Join(t.TempDir(), "admin.kubeconfig")
	env := map[string]string{"HOME": home}
	check := func(what, want string) {
		t.Helper()
		if got := fallback(func(k string) string { return env[k] }, admin); got != want {
			t.Errorf("%s: %q, want %q", what, got, want)
		}
	}
	check("no file at all", "")
	if err := os.WriteFile(admin, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	check("only the admin's", admin)
	env["KUBECONFIG"] = "/elsewhere"
	check("$KUBECONFIG", "")
	delete(env, "KUBECONFIG")
	if err := os.MkdirAll(filepath.Join(home, ".kube"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(home, ".kube", "config"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	check("the user's own", "")
}

func TestUnreachable(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	_, _, kubeconfig := serve(t)
	closed := testkit.Refusing(t)
	for _, args := range []string{"cluster members", "image list", "image import -"} {
		_, _, err := execute(string(imageArchive(t)), append(strings.Fields(args), "--kubeconfig", kubeconfig, "--grpc-address", closed)...)
		want := "The connection to the server " + closed + " was refused - did you specify the right host or port?"
		if msg, ok := cmdutil.StandardErrorMessage(err); !ok || msg != want {
			t.Errorf("%s: %q, %v", args, msg, err)
		}
	}
}

// stamp returns a time in RFC 3339 as a Timestamp, or nil for "".
func stamp(text string) *timestamppb.Timestamp {
	t, err := parseTimestamp(text)
	if err != nil {
		panic(err)
	}
	return t
}

func (s *server) FinishUpgrade(context.Context, *wherryv1.FinishUpgradeRequest) (*wherryv1.FinishUpgradeResponse, error) {
	return nil, status.Error(codes.Aborted, "member c2 supports only level 1")
}
