package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"google.golang.org/grpc/metadata"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/memberconfig"
	"github.com/wherry-project/wherry/internal/testkit"
)

func checked[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// manualExample returns the YAML example of a page in docs that has the given kind.
func manualExample(t *testing.T, page, kind string) string {
	for _, block := range strings.Split(string(checked(os.ReadFile("../../docs/"+page))(t)), "```") {
		if text, ok := strings.CutPrefix(block, "yaml\n"); ok && strings.Contains(text, "kind: "+kind+"\n") {
			return text
		}
	}
	t.Fatalf("the manual has no %s", kind)
	return ""
}

// absentProvider is in the cluster, and never runs.
const absentProvider = "https://dex.auth.svc"

// logins is a cluster of one member, with an OpenID provider that is down at first.
type logins struct {
	admin         *rest.Config
	cluster       wherryv1.ClusterClient
	anonymous     wherryv1.ResourcesClient
	issuer        string
	config, audit string // files
	key           *ecdsa.PrivateKey
	up            atomic.Bool
}

func TestLogins(t *testing.T) {
	l := &logins{key: checked(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)}
	provider := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !l.up.Load() {
			panic(http.ErrAbortHandler)
		}
		_ = json.NewEncoder(w).Encode(map[string]any{ // serves as both documents
			"issuer": "https://" + r.Host, "jwks_uri": "https://" + r.Host + "/keys", "keys": []jose.JSONWebKey{{Key: l.key.Public()}},
		})
	}))
	t.Cleanup(provider.Close)
	l.issuer = provider.URL
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: provider.Certificate().Raw})
	file := strings.Replace(manualExample(t, "guides/openid-connect.md", "AuthenticationConfiguration"), "https://login.example.org",
		fmt.Sprintf("%s\n    certificateAuthority: %q", l.issuer, ca), 1)
	file += "- {issuer: {url: " + absentProvider + ", audiences: [wherry]}, claimMappings: {username: {claim: sub, prefix: a}}}\n"
	h := newHost(t, "c1")
	l.config, l.audit = write(t, filepath.Join(h.dir, "authentication.yaml"), []byte(file)), filepath.Join(h.dir, "audit.log")
	h.runInProcess(func(c *memberconfig.Config) { c.AuthenticationConfig, c.AuditLog = l.config, l.audit })
	var core *typedcorev1.CoreV1Client
	l.admin, core = admin(t, h, h)
	l.admin.Timeout = 0 // would end watches
	createMap(t.Context(), t, core, "a")
	l.cluster = clusterClient(t, l.admin, h)
	l.anonymous = wherryv1.NewResourcesClient(dial(t, checked(rest.TLSConfigFor(rest.AnonymousClientConfig(l.admin)))(t), h))

	t.Run("OpenID Connect", l.openID) // first, while the delays between the fetches are short
	t.Run("local users", l.localUsers)
	t.Run("bad users", l.badUsers)
	t.Run("constrained impersonation", l.impersonation)
}

// as returns a client with a token, which impersonates a user unless that name is empty.
func (l *logins) as(t *testing.T, token, impersonated string) *typedcorev1.CoreV1Client {
	c := rest.AnonymousClientConfig(l.admin)
	c.BearerToken, c.Impersonate.UserName = token, impersonated
	return checked(typedcorev1.NewForConfig(c))(t)
}

func withToken(ctx context.Context, token string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
}

func coreTarget(resource, namespace string) *wherryv1.Target {
	return &wherryv1.Target{Version: "v1", Resource: resource, Namespace: namespace}
}

// lists waits until listing ConfigMaps with a token has the wanted result over both HTTPS and gRPC.
func (l *logins) lists(t *testing.T, token, namespace string, want apierr.Kind) {
	t.Helper()
	testkit.Eventually(t, patience, func() error { return l.tryList(t, token, namespace, want) })
}

func (l *logins) tryList(t *testing.T, token, namespace string, want apierr.Kind) error {
	https := l.as(t, token, "").RESTClient().Get().Namespace(namespace).Resource("configmaps").MaxRetries(0).Do(t.Context()).Error()
	_, rpc := l.anonymous.List(withToken(t.Context(), token), &wherryv1.ListRequest{Target: coreTarget("configmaps", namespace)})
	if apierr.KindOf(https) != want || apierr.KindOf(rpc) != want {
		return fmt.Errorf("in %q: HTTPS: %w; gRPC: %w; want %q", namespace, https, rpc, want)
	}
	return nil
}

func (l *logins) add(t *testing.T, name, role, namespace string) string {
	t.Helper()
	value := wherryv1.UserRole(wherryv1.UserRole_value["USER_ROLE_"+strings.ToUpper(role)])
	return checked(l.cluster.AddUser(t.Context(), &wherryv1.AddUserRequest{Name: name, Role: value, Namespace: namespace}))(t).GetToken()
}

// post creates an RBAC object at the cluster scope.
func (l *logins) post(t *testing.T, resource, text string) {
	t.Helper()
	checked(checked(typedcorev1.NewForConfig(l.admin))(t).RESTClient().Post().AbsPath("/apis/rbac.authorization.k8s.io/v1", resource).
		SetHeader("Content-Type", "application/json").Body(checked(yaml.YAMLToJSON([]byte(text)))(t)).DoRaw(t.Context()))(t)
}

func (l *logins) bind(t *testing.T, role, kind, subject string) {
	t.Helper()
	l.post(t, "clusterrolebindings", fmt.Sprintf(
		`{metadata: {generateName: test-}, roleRef: {kind: ClusterRole, name: %s}, subjects: [{kind: %s, name: %q}]}`, role, kind, subject))
}

func (l *logins) localUsers(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*patience)
	defer cancel()
	ann, bob := l.add(t, "ann@example.org", "view", "default"), l.add(t, "bob", "view", "")
	l.lists(t, ann, "default", "")
	l.lists(t, ann, "kube-system", apierr.ErrForbidden)
	l.lists(t, bob, "kube-system", "")
	l.lists(t, ann[:strings.LastIndex(ann, ".")]+bob[strings.LastIndex(bob, "."):], "default", apierr.ErrUnauthorized)

	watch := checked(l.as(t, ann, "").ConfigMaps("default").Watch(ctx, metav1.ListOptions{}))(t)
	streams := map[string]wherryv1.Resources_WatchClient{}
	for _, token := range []string{ann, bob} {
		streams[token] = checked(l.anonymous.Watch(withToken(ctx, token),
			&wherryv1.WatchRequest{Target: coreTarget("configmaps", "default")}))(t)
		checked(streams[token].Recv())(t)
	}
	checked(l.cluster.RevokeUser(ctx, &wherryv1.RevokeUserRequest{Name: "ann@example.org"}))(t)
	if err := l.tryList(t, ann, "default", apierr.ErrUnauthorized); err != nil {
		t.Errorf("right after the revocation: %v", err)
	}
	for range watch.ResultChan() { //nolint:revive // waits for the end
	}
	var err error
	for err == nil {
		_, err = streams[ann].Recv()
	}
	if ctx.Err() != nil || !errors.Is(err, apierr.ErrUnauthorized) {
		t.Fatalf("the watches of the revoked user: %v, %v", ctx.Err(), err)
	}
	createMap(ctx, t, checked(typedcorev1.NewForConfig(l.admin))(t), "after-the-revocation")
	for seen := ""; !strings.Contains(seen, "after-the-revocation"); { // the watch of another user continues
		seen = string(checked(streams[bob].Recv())(t).GetObject().GetProtobuf().GetValue())
	}

	// The next user with that name has neither the former token nor the former role.
	second := l.add(t, "ann@example.org", "view", "kube-system")
	l.lists(t, second, "kube-system", "")
	l.lists(t, second, "default", apierr.ErrForbidden)
	l.lists(t, ann, "kube-system", apierr.ErrUnauthorized)
}

func (l *logins) badUsers(t *testing.T) {
	token := l.add(t, "carl", "admin", "")
	for want, r := range map[string]*wherryv1.AddUserRequest{
		"must be up to 63":          {Name: "system:kube-scheduler", Role: wherryv1.UserRole_USER_ROLE_VIEW},
		"choose another name":       {Name: "kubernetes-admin", Role: wherryv1.UserRole_USER_ROLE_VIEW},
		"must be view, edit or":     {Name: "x"},
		"already exists":            {Name: "carl", Role: wherryv1.UserRole_USER_ROLE_VIEW},
		`namespaces "no" not found`: {Name: "x", Role: wherryv1.UserRole_USER_ROLE_VIEW, Namespace: "no"},
	} {
		if _, err := l.cluster.AddUser(t.Context(), r); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: %v, want %s", r, err, want)
		}
	}
	if _, err := l.cluster.RevokeUser(t.Context(), &wherryv1.RevokeUserRequest{Name: "x"}); !errors.Is(err, apierr.ErrNotFound) {
		t.Errorf("a user whose binding was refused exists: %v", err)
	}
	ctx := withToken(t.Context(), token) // takes precedence over the administrator's certificate
	_, add := l.cluster.AddUser(ctx, &wherryv1.AddUserRequest{Name: "x", Role: wherryv1.UserRole_USER_ROLE_VIEW})
	_, list := l.cluster.ListUsers(ctx, &wherryv1.ListUsersRequest{})
	_, revoke := l.cluster.RevokeUser(ctx, &wherryv1.RevokeUserRequest{Name: "carl"})
	for _, err := range []error{add, list, revoke} {
		if !errors.Is(err, apierr.ErrForbidden) {
			t.Errorf("as a user with the role admin: %v", err)
		}
	}
}

func (l *logins) impersonation(t *testing.T) {
	l.lists(t, l.add(t, "alice", "edit", "default"), "default", "")
	token := l.add(t, "deputy", "view", "kube-system")
	l.post(t, "clusterroles", manualExample(t, "reference/users.md", "ClusterRole"))
	l.bind(t, "pods-as-alice", "User", "deputy")
	const pods = "/api/v1/namespaces/default/pods"
	for _, c := range []struct{ as, path, refusal string }{
		{"alice", pods, ""},
		{"alice", "/apis", ""},
		{"alice", "/api/v1/pods", `User "alice" cannot list`},
		{"alice", pods + "?watch=1&timeoutSeconds=1", "cannot impersonate"},
		{"alice", pods + "/p/exec", "cannot impersonate"},
		{"alice", "/api/v1/namespaces/default/secrets", "cannot impersonate"},
		{"alice", "/apis/example.org/v1/namespaces/default/things/a/proxy/b", "cannot impersonate"},
		{"bob", pods, "cannot impersonate"},
	} {
		testkit.Eventually(t, patience, func() error {
			err := l.as(t, token, c.as).RESTClient().Get().RequestURI(c.path).Do(t.Context()).Error()
			if (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
				return fmt.Errorf("%s as %s: %w, want %q", c.path, c.as, err, c.refusal)
			}
			return nil
		})
	}
	l.post(t, "clusterroles", `{metadata: {name: watch-maps}, rules: [{apiGroups: [""], resources: [configmaps], `+
		`verbs: ["impersonate-on:user-info:watch"]}]}`)
	l.bind(t, "watch-maps", "User", "deputy")
	ctx := metadata.AppendToOutgoingContext(withToken(t.Context(), token), "impersonate-user", "alice")
	list := func(resource string) error {
		_, err := l.anonymous.List(ctx, &wherryv1.ListRequest{Target: coreTarget(resource, "default")})
		return err
	}
	watch := func(resource string) error {
		_, err := checked(l.anonymous.Watch(ctx, &wherryv1.WatchRequest{Target: coreTarget(resource, "default")}))(t).Recv()
		return err
	}
	testkit.Eventually(t, patience, func() error { return errors.Join(list("pods"), watch("configmaps")) })
	for i, err := range []error{list("secrets"), list("configmaps"), watch("serviceaccounts")} {
		if !errors.Is(err, apierr.ErrForbidden) || !strings.Contains(err.Error(), "cannot impersonate") {
			t.Errorf("call %d over gRPC: %v", i, err)
		}
	}
	const limited = `"username":"deputy".*"impersonatedUser":\{"username":"alice".*"impersonationConstraint":"impersonate:user-info"`
	testkit.Eventually(t, patience, func() error {
		log, err := os.ReadFile(l.audit)
		for _, want := range []string{
			pods + `".*` + limited, `Resources/List".*` + limited, `Resources/Watch".*` + limited,
			`default/secrets".*"username":"deputy".*"code":403`,
		} {
			if !regexp.MustCompile(want).Match(log) {
				return errors.Join(err, fmt.Errorf("the audit log lacks %s", want))
			}
		}
		return nil
	})
}

func (l *logins) openID(t *testing.T) {
	signer := checked(jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: l.key}, nil))(t)
	token := func(audience, group string) string {
		return checked(jwt.Signed(signer).Claims(map[string]any{
			"iss": l.issuer, "aud": audience, "exp": time.Now().Add(24 * time.Hour).Unix(), "email": "eve@example.org", "groups": group,
		}).Serialize())(t)
	}
	l.bind(t, "view", "Group", "oidc:developers")
	l.lists(t, token("wherry", "developers"), "default", apierr.ErrUnavailable)
	l.up.Store(true)
	l.lists(t, token("wherry", "developers"), "default", "")
	l.up.Store(false)
	l.lists(t, token("wherry", "developers"), "default", "")
	l.lists(t, token("wherry", "system:masters"), "default", apierr.ErrForbidden)
	l.lists(t, token("another", "developers"), "default", apierr.ErrUnauthorized)
	good := token("wherry", "developers")
	l.issuer = absentProvider
	l.lists(t, token("wherry", "developers"), "default", apierr.ErrUnavailable)

	ctx, cancel := context.WithTimeout(withToken(t.Context(), good), 3*patience)
	defer cancel()
	watch := checked(l.anonymous.Watch(ctx, &wherryv1.WatchRequest{Target: coreTarget("configmaps", "default")}))(t)
	checked(watch.Recv())(t)
	write(t, l.config, []byte("{apiVersion: apiserver.config.k8s.io/v1, kind: AuthenticationConfiguration}"))
	var err error
	for err == nil {
		_, err = watch.Recv()
	}
	if !errors.Is(err, apierr.ErrUnauthorized) {
		t.Errorf("a watch after the removal of its provider: %v", err)
	}
	l.lists(t, good, "default", apierr.ErrUnauthorized)
}
