package setup

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	clustersettings "github.com/wherry-project/wherry/internal/api/settings"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/outbound"
)

// waitTimeout limits each wait for the cluster.
const waitTimeout = 2 * time.Minute

// retry calls try until it succeeds or says that its error is final. After waitTimeout it returns the last error.
func retry(ctx context.Context, try func(context.Context) (final bool, err error)) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for pause := (backoff.Backoff{First: 20 * time.Millisecond, Last: 100 * time.Millisecond}); ; {
		one, cancel := context.WithTimeout(ctx, 10*time.Second)
		final, err := try(one)
		cancel()
		if err == nil || final || pause.Wait(ctx) != nil {
			return err
		}
	}
}

// temporary reports whether the cluster may answer a request later.
func temporary(err error) bool {
	return errors.Is(err, apierr.ErrUnavailable) || errors.Is(err, apierr.ErrTimeout)
}

func dial(address string, conf *tls.Config) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(credentials.NewTLS(conf)),
		grpc.WithContextDialer(outbound.DialTCP), grpc.WithUnaryInterceptor(apierr.ClientUnary))
}

// kubeconfig has the fields of the administrator's kubeconfig that matter here.
type kubeconfig struct {
	Clusters []struct {
		Cluster struct {
			CA []byte `json:"certificate-authority-data"`
		}
	}
	Users []struct {
		User struct {
			Certificate []byte `json:"client-certificate-data"`
			Key         []byte `json:"client-key-data"`
		}
	}
}

func readKubeconfig(file string) (k kubeconfig, err error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return k, err
	}
	if yaml.Unmarshal(text, &k) != nil || len(k.Users) == 0 { // the error may quote a key
		return k, fmt.Errorf("%s is not a kubeconfig: move it away, and controld writes a new file", file)
	}
	return k, nil
}

// trusts reports whether the kubeconfig has a CA that check accepts.
func (k kubeconfig) trusts(check func(*x509.Certificate) error) bool {
	for _, c := range k.Clusters {
		for block, rest := pem.Decode(c.Cluster.CA); block != nil; block, rest = pem.Decode(rest) {
			if ca, err := x509.ParseCertificate(block.Bytes); err == nil && check(ca) == nil {
				return true
			}
		}
	}
	return false
}

// admin is the administrator's connection to this machine's controld.
type admin struct{ *grpc.ClientConn }

// admin connects to the running controld. A member that has just joined may not have written its kubeconfig yet.
func (in *installation) admin(ctx context.Context) (admin, error) {
	var k kubeconfig
	err := retry(ctx, func(context.Context) (_ bool, err error) {
		k, err = readKubeconfig(in.AdminKubeconfig)
		return !errors.Is(err, os.ErrNotExist), err
	})
	if err != nil {
		return admin{}, fmt.Errorf("read the administrator's kubeconfig, which controld writes when it starts: %w", err)
	}
	user, err := tls.X509KeyPair(k.Users[0].User.Certificate, k.Users[0].User.Key)
	if err != nil {
		return admin{}, fmt.Errorf("%s: %w", in.AdminKubeconfig, err)
	}
	conf := in.keys.ClientConfig(nil)
	conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &user, nil }
	conn, err := dial(in.local(), conf)
	return admin{conn}, err
}

// token creates a node token.
func (a admin) token(ctx context.Context, life time.Duration, replace string) (t *wherryv1.CreateTokenResponse, err error) {
	err = retry(ctx, func(ctx context.Context) (bool, error) {
		t, err = wherryv1.NewClusterClient(a).CreateToken(ctx,
			&wherryv1.CreateTokenRequest{Role: wherryv1.Role_ROLE_NODE, TtlSeconds: int64(life / time.Second), Replace: replace})
		return !temporary(err), err
	})
	return t, err
}

// awaitFormerSelf reports whether a Node was registered by this very system, which has lost the node's key since, as after
// a purge of the package. In that case it first waits until the cluster has declared the node lost.
func (a admin) awaitFormerSelf(ctx context.Context, name string) (same bool, err error) {
	id, _ := os.ReadFile("/etc/machine-id") // without it, no Node is this machine's
	err = retry(ctx, func(ctx context.Context) (bool, error) {
		node, err := getNode(ctx, wherryv1.NewResourcesClient(a), name)
		if err != nil {
			return !temporary(err), apierr.IgnoreNotFound(err)
		}
		registered := node.Status.NodeInfo.MachineID
		same = registered != "" && registered == strings.TrimSpace(string(id))
		if same && slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
			return c.Type == corev1.NodeReady && c.Status != corev1.ConditionUnknown
		}) {
			return false, fmt.Errorf("node %s has this machine's /etc/machine-id, and is still running: switch that machine off", name)
		}
		return true, nil
	})
	return same, err
}

func getNode(ctx context.Context, resources wherryv1.ResourcesClient, name string) (*corev1.Node, error) {
	got, err := resources.Get(ctx, &wherryv1.GetRequest{Target: &wherryv1.Target{Version: "v1", Resource: "nodes", Name: name}})
	if err != nil {
		return nil, err
	}
	node := &corev1.Node{}
	return node, api.FromAny(got.GetObject(), node)
}

// configure creates the cluster's settings, unless they exist. If apiAddress is new, configure calls check and sets it.
func (a admin) configure(ctx context.Context, apiAddress string, check func() error) error {
	key, resources := clustersettings.Key, wherryv1.NewResourcesClient(a)
	target := &wherryv1.Target{Version: "v1", Resource: key.Resource, Namespace: key.Namespace, Name: key.Name}
	return retry(ctx, func(ctx context.Context) (bool, error) {
		m := &corev1.ConfigMap{}
		got, err := resources.Get(ctx, &wherryv1.GetRequest{Target: target})
		if errors.Is(err, apierr.ErrNotFound) {
			err = createSettings(ctx, resources)
		} else if err == nil {
			err = api.FromAny(got.GetObject(), m)
		}
		if err != nil || apiAddress == "" || m.Data["api-address"] == apiAddress {
			return !temporary(err), err
		}
		if err := check(); err != nil {
			return true, err
		}
		patch, err := json.Marshal(map[string]any{"data": map[string]string{"api-address": apiAddress}})
		if err == nil {
			_, err = resources.Patch(ctx, &wherryv1.PatchRequest{Target: target, Type: wherryv1.PatchType_PATCH_TYPE_MERGE, Patch: patch})
		}
		return !temporary(err), err
	})
}

func createSettings(ctx context.Context, resources wherryv1.ResourcesClient) error {
	key := clustersettings.Key
	object, err := api.ToAny(&corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Namespace: key.Namespace, Name: key.Name},
		Data:       map[string]string{"node-monitor-grace-period": "10s"},
	})
	if err != nil {
		return err
	}
	_, err = resources.Create(ctx,
		&wherryv1.CreateRequest{Target: &wherryv1.Target{Version: "v1", Resource: key.Resource, Namespace: key.Namespace}, Object: object})
	return err
}

// awaitReady returns this machine's Node once it is ready. It asks with the node's own identity.
func (in *installation) awaitReady(ctx context.Context, addresses []string) (*corev1.Node, error) {
	var members []wherryv1.ResourcesClient
	for _, a := range addresses {
		conn, err := dial(a, in.keys.ClientConfig(nil))
		if err != nil {
			return nil, err
		}
		defer conn.Close()
		members = append(members, wherryv1.NewResourcesClient(conn))
	}
	name, node, next := in.keys.Self().Name, &corev1.Node{}, 0
	err := retry(ctx, func(ctx context.Context) (_ bool, err error) {
		if node, err = getNode(ctx, members[next%len(members)], name); temporary(err) {
			next++
		}
		if err == nil && !placement.NodeReady(node) {
			err = errors.New("its condition Ready is not true")
		}
		return errors.Is(err, apierr.ErrUnauthorized), err
	})
	if errors.Is(err, apierr.ErrUnauthorized) {
		return nil, fmt.Errorf("the cluster refuses the key of node %s, which was removed or replaced: to join anew, %s, "+
			"and repeat this command", name, in.leave())
	} else if err != nil {
		return nil, fmt.Errorf("node %s has joined, but is not Ready: %s", name, in.diagnosis(ctx, err))
	}
	return node, nil
}
