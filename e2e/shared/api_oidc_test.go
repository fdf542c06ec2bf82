package shared

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	certutil "k8s.io/client-go/util/cert"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestProviderInTheCluster configures an OpenID provider behind a Service while the members run. The provider is down at first.
// Its pod forwards connections to a server of this test.
func TestProviderInTheCluster(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	host := "login." + ns + ".svc"
	key := harness.Must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)
	ca, serverKey, err := certutil.GenerateSelfSignedCertKey(host, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	l := harness.Must(harness.Shared.Listen(t.Context(), testbed.Client, "tcp", ":0"))(t)
	srv := &http.Server{
		TLSConfig:         &tls.Config{Certificates: []tls.Certificate{harness.Must(tls.X509KeyPair(ca, serverKey))(t)}},
		ReadHeaderTimeout: harness.Patience,
		Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_ = json.NewEncoder(w).Encode(map[string]any{ // serves as both documents
				"issuer": "https://" + host, "jwks_uri": "https://" + host + "/keys", "keys": []jose.JSONWebKey{{Key: key.Public()}},
			})
		}),
	}
	done := make(chan struct{})
	go func() { defer close(done); _ = srv.ServeTLS(l, "", "") }()
	defer func() { srv.Close(); <-done }()

	configure := func(text string) {
		if err := atomicfile.Write(harness.Shared.Providers, []byte(harness.NoProviders+text), 0o600); err != nil {
			t.Error(err)
		}
	}
	configure(fmt.Sprintf("jwt: [{issuer: {url: 'https://%s', audiences: [wherry], certificateAuthority: %q}, "+
		"claimMappings: {username: {claim: sub, prefix: 'oidc:'}}}]", host, ca))
	defer configure("")
	signer := harness.Must(jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, nil))(t)
	token := harness.Must(jwt.Signed(signer).Claims(map[string]any{
		"iss": "https://" + host, "aud": "wherry", "sub": "eve", "exp": time.Now().Add(24 * time.Hour).Unix(),
	}).Serialize())(t)
	answers := func(want apierr.Kind) {
		t.Helper()
		for _, member := range harness.Members {
			admin := harness.Must(harness.Shared.RESTConfig(testbed.Client, member))(t)
			config := rest.AnonymousClientConfig(admin)
			config.BearerToken, config.Timeout = token, harness.Attempt
			client := harness.Must(kubernetes.NewForConfig(config))(t).CoreV1().RESTClient()
			harness.Eventually(t, func() error {
				err := client.Get().Namespace(ns).Resource("pods").MaxRetries(0).Do(t.Context()).Error()
				if apierr.KindOf(err) != want {
					return fmt.Errorf("%s: %w, want %q", member, err, want)
				}
				return nil
			})
		}
	}
	harness.Wherry(t, "-n", ns, "create", "rolebinding", "eve", "--clusterrole=view", "--user=oidc:eve")
	harness.Wherry(t, "-n", ns, "create", "service", "clusterip", "login", "--tcp=443")
	answers(apierr.ErrUnavailable)
	clientAddress, _, _ := net.SplitHostPort(harness.Upstream)
	harness.Apply(t, ns, harness.PodYAML("login", "n2", harness.BusyboxImage,
		fmt.Sprintf("command: [sh, -c, 'exec busybox nc -ll -p 443 -e busybox nc %s %d']", clientAddress, l.Addr().(*net.TCPAddr).Port)))
	answers("")
}
