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
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/protobuf/types/known/durationpb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/base/outbound"
	"github.com/wherry-project/wherry/internal/pki"
	clustersettings "github.com/wherry-project/wherry/internal/settings"
)

const (
	// waitTimeout limits each wait for the cluster.
	waitTimeout = 2 * time.Minute
	// requestTimeout limits one attempt.
	requestTimeout = 10 * time.Second
)

// retry calls try until it succeeds or says that its error is final. After waitTimeout it returns the last
// error.
func retry(ctx context.Context, try func(context.Context) (final bool, err error)) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	pause := backoff.Backoff{First: 20 * time.Millisecond, Last: 100 * time.Millisecond}
	for {
		attempt, cancel := context.WithTimeout(ctx, requestTimeout)
		final, err := try(attempt)
		cancel()
		if err == nil || final {
			return err
		}
		if pause.Wait(ctx) != nil {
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

func (in *installation) readKubeconfig() (kubeconfig, error) {
	var k kubeconfig
	text, err := os.ReadFile(in.host.path(in.AdminKubeconfig))
	if err != nil {
		return k, err
	}
	if yaml.Unmarshal(text, &k) != nil || len(k.Users) == 0 { // the error may quote a key
		return k, fmt.Errorf("%s is not a kubeconfig: move it away, and controld writes a new file",
			in.AdminKubeconfig)
	}
	return k, nil
}

// trusts reports whether the kubeconfig has a CA that check accepts.
func (k kubeconfig) trusts(check func(*x509.Certificate) error) bool {
	for _, c := range k.Clusters {
		for block, rest := pem.Decode(c.Cluster.CA); block != nil; block, rest = pem.Decode(rest) {
			if ca, err := certparse.Certificate(block.Bytes); err == nil && check(ca) == nil {
				return true
			}
		}
	}
	return false
}

// admin is the administrator's connection to this machine's controld.
type admin struct{ *grpc.ClientConn }

// admin connects to the running controld. A member that has just joined may not have written its
// kubeconfig yet.
func (in *installation) admin(ctx context.Context) (admin, error) {
	var k kubeconfig
	err := retry(ctx, func(context.Context) (_ bool, err error) {
		k, err = in.readKubeconfig()
		return !errors.Is(err, os.ErrNotExist), err
	})
	if err != nil {
		return admin{}, fmt.Errorf(
			"read the administrator's kubeconfig, which controld writes when it starts: %w", err)
	}
	user, err := certparse.KeyPair(k.Users[0].User.Certificate, k.Users[0].User.Key)
	if err != nil {
		return admin{}, fmt.Errorf("%s: %w", in.AdminKubeconfig, err)
	}
	conf := in.keys.ClientConfig(nil)
	conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &user, nil }
	conn, err := dial(in.local(), conf)
	return admin{conn}, err
}

// token creates a node token.
func (a admin) token(ctx context.Context, life time.Duration, replace string) (token string, err error) {
	r := &wherryv1.CreateTokenRequest{
		Role:    wherryv1.Role_ROLE_NODE,
		Ttl:     durationpb.New(life),
		Replace: replace,
	}
	err = retry(ctx, func(ctx context.Context) (bool, error) {
		created, err := wherryv1.NewClusterClient(a).CreateToken(ctx, r)
		token = created.GetToken()
		return !temporary(err), err
	})
	return token, err
}

// discardToken tries once to delete a token. If that fails, the token expires.
func (a admin) discardToken(ctx context.Context, token pki.Token) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, _ = wherryv1.NewClusterClient(a).DeleteToken(ctx, &wherryv1.DeleteTokenRequest{Id: token.ID})
}

// awaitFormerSelf reports whether a Node was registered by the system with machineID, which has lost the
// node's key since, as after a purge of the package. In that case it first waits until the cluster has
// declared the node lost.
func (a admin) awaitFormerSelf(ctx context.Context, name, machineID string) (same bool, err error) {
	err = retry(ctx, func(ctx context.Context) (bool, error) {
		node, err := getNode(ctx, wherryv1.NewResourcesClient(a), name)
		if err != nil {
			return !temporary(err), apierr.IgnoreNotFound(err)
		}
		same = machineID != "" && node.Status.NodeInfo.MachineID == machineID
		if same && isReporting(node) {
			return false, fmt.Errorf(
				"node %s has this machine's /etc/machine-id, and is still running: switch that machine off", name)
		}
		return true, nil
	})
	return same, err
}

// isReporting reports whether a node has reported its state, and is not lost.
func isReporting(node *corev1.Node) bool {
	return slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status != corev1.ConditionUnknown
	})
}

func getNode(ctx context.Context, resources wherryv1.ResourcesClient, name string) (*corev1.Node, error) {
	target := &wherryv1.Target{Version: "v1", Resource: "nodes", Name: name}
	got, err := resources.Get(ctx, &wherryv1.GetRequest{Target: target})
	if err != nil {
		return nil, err
	}
	node := &corev1.Node{}
	return node, api.FromAny(got.GetObject().GetProtobuf(), node)
}

// configure creates the cluster's settings, unless they exist. If apiAddress is new, configure calls check
// and sets it.
func (a admin) configure(ctx context.Context, apiAddress string, check func() error) error {
	resources := wherryv1.NewResourcesClient(a)
	return retry(ctx, func(ctx context.Context) (bool, error) {
		current, err := ensureSettings(ctx, resources)
		if err != nil {
			return !temporary(err), err
		}
		if apiAddress == "" || current["api-address"] == apiAddress {
			return true, nil
		}
		if err := check(); err != nil {
			return true, err
		}
		err = setAPIAddress(ctx, resources, apiAddress)
		return !temporary(err), err
	})
}

// settingsTarget returns the Target of the ConfigMap with the cluster's settings.
func settingsTarget() *wherryv1.Target {
	key := clustersettings.Key
	return &wherryv1.Target{Version: "v1", Resource: key.Resource, Namespace: key.Namespace, Name: key.Name}
}

// ensureSettings returns the cluster's settings, which it creates if they are missing.
func ensureSettings(ctx context.Context, resources wherryv1.ResourcesClient) (map[string]string, error) {
	got, err := resources.Get(ctx, &wherryv1.GetRequest{Target: settingsTarget()})
	if errors.Is(err, apierr.ErrNotFound) {
		initial := map[string]string{"node-monitor-grace-period": "10s"}
		return initial, createSettings(ctx, resources, initial)
	} else if err != nil {
		return nil, err
	}
	m := &corev1.ConfigMap{}
	if err := api.FromAny(got.GetObject().GetProtobuf(), m); err != nil {
		return nil, err
	}
	return m.Data, nil
}

func setAPIAddress(ctx context.Context, resources wherryv1.ResourcesClient, address string) error {
	patch, err := json.Marshal(map[string]any{"data": map[string]string{"api-address": address}})
	if err != nil {
		return err
	}
	_, err = resources.Patch(ctx, &wherryv1.PatchRequest{
		Target: settingsTarget(),
		Type:   wherryv1.PatchType_PATCH_TYPE_MERGE,
		Patch:  string(patch),
	})
	return err
}

func createSettings(ctx context.Context, resources wherryv1.ResourcesClient, data map[string]string) error {
	key := clustersettings.Key
	object, err := api.ToAny(&corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Namespace: key.Namespace, Name: key.Name},
		Data:       data,
	})
	if err != nil {
		return err
	}
	target := &wherryv1.Target{Version: "v1", Resource: key.Resource, Namespace: key.Namespace}
	_, err = resources.Create(ctx, &wherryv1.CreateRequest{Target: target, Object: api.ProtobufObject(object)})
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
	name := in.keys.Self().Name
	var node *corev1.Node
	next := 0
	err := retry(ctx, func(ctx context.Context) (_ bool, err error) {
		node, err = getNode(ctx, members[next%len(members)], name)
		if temporary(err) {
			next++
		}
		if err == nil && !placement.NodeReady(node) {
			err = errors.New("its condition Ready is not true")
		}
		return errors.Is(err, apierr.ErrUnauthorized), err
	})
	if errors.Is(err, apierr.ErrUnauthorized) {
		return nil, fmt.Errorf("the cluster refuses the key of node %s, which was removed or replaced: "+
			"to join anew, %s, and repeat this command", name, in.leave())
	} else if err != nil {
		return nil, fmt.Errorf("node %s has joined, but is not Ready: %s", name, in.diagnosis(ctx, err))
	}
	return node, nil
}
